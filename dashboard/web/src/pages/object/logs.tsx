import type { JSX } from "preact";
import { type LogSource, useLog } from "../../client/logs.ts";
import { useParameter } from "../../client/router.ts";
import type { Metadata, PodSpec } from "../../core/kube.ts";
import type { Line } from "../../core/logs.ts";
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
  const [query, setQuery] = useParameter("q");
  const [container, setContainer] = useParameter("container");
  const [previous, setPrevious] = useParameter("previous");
  const log = useLog({
    namespace: metadata.namespace ?? "",
    ...source,
    container: container || undefined,
    previous: !!previous,
    tail: source.pod ? 2000 : 200,
  });
  const names = [...(spec.initContainers ?? []), ...spec.containers, ...(spec.ephemeralContainers ?? [])].map(({ name }) => name);
  const label = (line: Line): string =>
    [source.selector && line.pod, names.length > 1 && line.container].filter(Boolean).join("/");
  const hint = previous ? "No container has an earlier run with output." : "New lines appear here as they are written.";
  return (
    <LogView log={log} query={query} name={metadata.name} source={label} hint={hint}>
      <Filter label="Search logs" value={query} onChange={setQuery} />
      {names.length > 1 && (
        <Select
          label="Container"
          value={container}
          options={[["", "All containers"], ...names.map((name): [string, string] => [name, name])]}
          onChange={setContainer}
        />
      )}
      <Button pressed={!!previous} onClick={() => setPrevious(previous ? "" : "1")}>
        Previous run
      </Button>
      <Link to={withQuery(searchPath(metadata), { q: query })} look="button">
        Search history
      </Link>
    </LogView>
  );
}
