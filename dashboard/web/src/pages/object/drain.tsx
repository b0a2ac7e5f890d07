// The dialog that drains a node.
import type { JSX } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { asError } from "../../client/api.ts";
import { drain, type Plan, type Progress, planDrain } from "../../client/drain.ts";
import type { Loaded } from "../../client/load.ts";
import { lossesOf } from "../../core/drain.ts";
import { count } from "../../core/format.ts";
import type { Pod } from "../../core/kube.ts";
import { Notice, Pending } from "../../ui/basics.tsx";
import { Confirm } from "../../ui/dialog.tsx";
import { SheetTable } from "../../ui/sheet.tsx";

export function Drain({ node, onClose }: { node: string; onClose(): void }): JSX.Element {
  const [{ value: plan, error }, setPlan] = useState<Loaded<Plan>>({});
  const [accepted, setAccepted] = useState(false);
  const [progress, setProgress] = useState<Progress>();
  const [closed] = useState(() => new AbortController());
  // The plan is loaded once, so that it cannot change after the user has accepted it.
  useEffect(() => {
    planDrain(node).then(
      (value) => setPlan({ value }),
      (thrown) => setPlan({ error: asError(thrown) }),
    );
  }, [node]);
  useLayoutEffect(() => () => closed.abort(), [closed]);
  const name = ({ metadata }: Pod): string => `${metadata.namespace}/${metadata.name}`;
  const losses = (plan?.pods ?? []).filter((pod) => lossesOf(pod).length > 0).map((pod) => [name(pod), lossesOf(pod)]);
  const run = async (): Promise<string> => {
    if (plan) await drain(node, plan, closed.signal, setProgress).finally(() => setProgress(undefined));
    return `Node ${node} drained`;
  };
  return (
    <Confirm
      title={`Drain ${node}`}
      look="wide"
      verb="Drain"
      danger
      disabled={!plan || !!progress || (losses.length > 0 && !accepted)}
      run={run}
      onClose={onClose}
    >
      {!plan ? (
        <Pending error={error} />
      ) : progress ? (
        <>
          <p role="status">
            Waiting for {count(progress.left, "Pod")}. Cancel stops the evictions, and leaves the node cordoned.
          </p>
          <SheetTable
            sheet={{
              title: "Refused evictions",
              columns: ["Pod", "Refused for now"],
              rows: progress.refused.map(([pod, why]) => [name(pod), why]),
            }}
          />
        </>
      ) : (
        <>
          <p>
            This cordons the node and evicts {count(plan.pods.length, "Pod")}, as disruption budgets allow. Pods of DaemonSets
            stay. A Pod with a local volume cannot start on another node.
          </p>
          <SheetTable sheet={{ title: "Losses", columns: ["Pod", "Loss"], rows: losses }} />
          {losses.length > 0 && (
            <label class="tools">
              <input type="checkbox" checked={accepted} onChange={(event) => setAccepted(event.currentTarget.checked)} />
              Evict these Pods too
            </label>
          )}
        </>
      )}
      {plan?.warnings.map((text) => (
        <Notice key={text} tone="warn" text={text} />
      ))}
    </Confirm>
  );
}
