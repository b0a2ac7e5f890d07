import type { JSX } from "preact";
import { type LogSource, useLog, useLogSearch, useSettled } from "../../client/logs.ts";
import { useParameter } from "../../client/router.ts";
import { number } from "../../core/format.ts";
import type { Metadata, PodSpec } from "../../core/kube.ts";
import { LINES_MAX, type Line } from "../../core/logs.ts";
import { withQuery } from "../../core/resources.ts";
import { Button, Filter, Link, Select } from "../../ui/basics.tsx";
import { LogView } from "../../ui/log.tsx";

/** Returns the page that searches the retained logs of a workload or a Pod. */
export function searchPath({ namespace, name }: Metadata): string {
  return withQuery("/logs", { ns: namespace, workload: name, since: "all" });
}

/** The merged log of a Pod's containers, or of all Pods of a workload. */
export function ObjectLogs({
  metadata,
  spec,
  source,
}: {
  metadata: Metadata;
  spec: PodSpec;
  source: Pick<LogSource, "pod" | "selector">;
}): JSX.Element {
  const [typed, setTyped] = useParameter("q");
  const [container, setContainer] = useParameter("container");
  const [previous, setPrevious] = useParameter("previous");
  const [all, setAll] = useParameter("all");
  const query = useSettled(typed);
  const { namespace = "" } = metadata;
  // The stream has only the end of each log, so the nodes do the searching. They do not tell runs apart.
  const searching = !previous && !!(query || all);
  const tail = query || all ? LINES_MAX : source.pod ? 2000 : 200;
  const followed = useLog(
    searching ? undefined : { namespace, ...source, container: container || undefined, previous: !!previous, tail },
  );
  const found = useLogSearch(
    searching
      ? { namespace, pod: source.pod, labelSelector: source.selector, container, text: query, ignoreCase: query && "true" }
      : undefined,
  );
  const partial =
    followed.lines.length >= tail &&
    `This view starts with the last ${number(tail)} lines of each container. “${tail < LINES_MAX ? "All lines" : "Search history"}” goes further back.`;
  const log = searching ? found : { ...followed, notice: [followed.notice, partial].filter(Boolean).join(" ") };
  const names = [...(spec.initContainers ?? []), ...spec.containers, ...(spec.ephemeralContainers ?? [])].map(({ name }) => name);
  const label = (line: Line): string =>
    [source.selector && line.pod, names.length > 1 && line.container].filter(Boolean).join("/");
  const hint = previous ? "No container has an earlier run with output." : "New lines appear here as they are written.";
  return (
    <LogView log={log} query={query} name={metadata.name} source={label} hint={hint}>
      <Filter label="Search logs" value={typed} onChange={setTyped} />
      {names.length > 1 && (
        <Select
          label="Container"
          value={container}
          options={[["", "All containers"], ...names.map((name): [string, string] => [name, name])]}
          onChange={setContainer}
        />
      )}
      <Button pressed={!!all} onClick={() => setAll(all ? "" : "1")}>
        All lines
      </Button>
      <Button pressed={!!previous} onClick={() => setPrevious(previous ? "" : "1")}>
        Previous run
      </Button>
      <Link to={withQuery(searchPath(metadata), { q: query })} look="button">
        Search history
      </Link>
    </LogView>
  );
}
