// The search across the logs of all Pods, including deleted ones.
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { useCluster } from "../client/cluster.ts";
import { useLogSearch } from "../client/logs.ts";
import { useParameter } from "../client/router.ts";
import { useWorkloads } from "../client/watch.ts";
import { Button, Filter, Page, Select } from "../ui/basics.tsx";
import { LogView } from "../ui/log.tsx";

const TYPING_MS = 300;
const PERIODS: [string, string][] = [
  ["5m", "Last 5 minutes"],
  ["1h", "Last hour"],
  ["24h", "Last 24 hours"],
  ["all", "All retained logs"],
];

/** Returns a value once it has stopped changing, so that typing does not start a search for each key. */
function useSettled<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), TYPING_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}

export function Logs(): JSX.Element {
  const { namespace } = useCluster();
  const [typed, setTyped] = useParameter("q");
  const [workload, setWorkload] = useParameter("workload");
  const [since, setSince] = useParameter("since");
  const [regex, setRegex] = useParameter("regex");
  const text = useSettled(typed);
  const log = useLogSearch({
    namespace,
    workload,
    since: since === "all" ? undefined : since || "1h",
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
      </LogView>
    </Page>
  );
}
