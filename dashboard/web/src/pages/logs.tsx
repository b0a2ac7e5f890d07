// The search across the logs of all Pods, including deleted ones.
import type { JSX } from "preact";
import { useCluster } from "../client/cluster.ts";
import { useLogSearch, useSettled } from "../client/logs.ts";
import { useParameter } from "../client/router.ts";
import { useWorkloads } from "../client/watch.ts";
import { Button, Filter, Page, Select } from "../ui/basics.tsx";
import { LogView } from "../ui/log.tsx";

const PERIODS: [string, string][] = [
  ["5m", "Last 5 minutes"],
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["all", "All retained logs"],
  ["range", "Time range"],
];

/** Shows local time. The value is in UTC, so that a link means the same everywhere. */
function TimeInput({ label, value, onChange }: { label: string; value: string; onChange(value: string): void }): JSX.Element {
  const date = new Date(value);
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toJSON()?.slice(0, 19);
  return (
    <label class="tools">
      <span class="muted">{label}</span>
      <input
        type="datetime-local"
        step={1}
        defaultValue={local}
        onChange={(event) => onChange(new Date(event.currentTarget.value).toJSON() ?? "")}
      />
    </label>
  );
}

export function Logs(): JSX.Element {
  const { namespace } = useCluster();
  const [typed, setTyped] = useParameter("q");
  const [workload, setWorkload] = useParameter("workload");
  const [since, setSince] = useParameter("since");
  const [regex, setRegex] = useParameter("regex");
  const [from, setFrom] = useParameter("from");
  const [until, setUntil] = useParameter("until");
  const text = useSettled(typed);
  const log = useLogSearch({
    namespace,
    workload,
    ...(since === "range" ? { since: from, until } : { since: since === "all" ? undefined : since || "1h" }),
    [regex ? "grep" : "text"]: text,
    ignoreCase: text && "true",
  });
  const owners = useWorkloads(namespace).lists.flatMap(([, objects]) =>
    objects.filter(({ metadata }) => !metadata.ownerReferences),
  );
  const names = [...new Set([workload, ...owners.map(({ metadata }) => metadata.name)])].filter(Boolean).sort();
  return (
    <Page title="Logs" fill>
      <LogView
        log={log}
        query={regex ? "" : text}
        name={workload || namespace || "cluster"}
        source={(line) => line.pod + (line.deleted ? " (deleted)" : "")}
        hint="This search covers running and deleted Pods. Try a longer period or another workload."
      >
        <Filter label="Search logs" value={typed} onChange={setTyped} />
        <Button pressed={!!regex} onClick={() => setRegex(regex ? "" : "1")}>
          Regex
        </Button>
        <Select
          label="Workload"
          value={workload}
          options={[["", "All workloads"], ...names.map((name): [string, string] => [name, name])]}
          onChange={setWorkload}
        />
        <Select label="Period" value={since || "1h"} options={PERIODS} onChange={setSince} />
        {since === "range" && <TimeInput label="From" value={from} onChange={setFrom} />}
        {since === "range" && <TimeInput label="Until" value={until} onChange={setUntil} />}
      </LogView>
    </Page>
  );
}
