// The summary of a workload: its problem, its rollout and its Pods.
import type { JSX } from "preact";

import { number } from "../../core/format.ts";
import { selectorText, templateOf, type Workload } from "../../core/kube.ts";
import { isRollingOut, type Revision, replicasOf } from "../../core/rollout.ts";
import { type Branch, byUrgency } from "../../core/tree.ts";
import { Age, Bar, Section } from "../../ui/basics.tsx";
import { ObjectProblems } from "../../ui/problem.tsx";
import { type Column, Table } from "../../ui/table.tsx";
import { TreeTable } from "../workloads.tsx";
import { revisionImages, useRevisions } from "./actions.tsx";
import type { Subject } from "./page.tsx";
import { Services } from "./services.tsx";
import { Conditions, Details } from "./summary.tsx";

const REVISION_COLUMNS: Column<Revision>[] = [
  { name: "Revision", width: 90, cell: (revision) => revision.number },
  { name: "Images", width: 160, grow: true, cell: revisionImages },
  {
    name: "Cause",
    width: 160,
    grow: true,
    minor: true,
    cell: ({ object }) => object.metadata.annotations?.["kubernetes.io/change-cause"],
  },
  { name: "Age", width: 70, numeric: true, cell: ({ object }) => <Age since={object.metadata.creationTimestamp} /> },
];

/** `empty` is shown in place of the Pods if there are none. */
export function WorkloadSummary({
  resource,
  object,
  branch,
  empty,
}: Subject<Workload> & { branch?: Branch; empty: JSX.Element }): JSX.Element {
  const revisions = useRevisions({ resource, object });
  const { spec, status, metadata } = object;
  const children =
    branch?.children.toSorted(branch.children[0]?.kind === "Pod" ? byUrgency : (a, b) => b.created - a.created) ?? [];
  return (
    <>
      <ObjectProblems resource={resource} metadata={metadata} pods={branch?.pods} />
      {resource.kind !== "CronJob" && <Rollout kind={resource.kind} workload={object} current={revisions[0]} />}
      <Section title="Pods">
        {children.length > 0 ? <TreeTable label="Pods" branches={children} open /> : <div class="card">{empty}</div>}
      </Section>
      <Services workload={object} />
      <Details
        object={object}
        entries={[
          [
            "Images",
            templateOf(object)
              ?.spec.containers.map(({ image }) => image)
              .join(", "),
          ],
          ["Selector", selectorText(spec.selector)],
          ["Strategy", (spec.strategy ?? spec.updateStrategy)?.type],
          ["Schedule", spec.schedule],
          [
            "Last run",
            status?.lastScheduleTime && (
              <>
                <Age since={status.lastScheduleTime} /> ago
              </>
            ),
          ],
        ]}
      />
      {revisions.length > 1 && (
        <Section title="Revisions">
          <Table
            label="Revisions"
            columns={REVISION_COLUMNS}
            rows={revisions}
            rowKey={({ object: { metadata } }) => metadata.name}
          />
        </Section>
      )}
      <Conditions object={object} />
    </>
  );
}

function Rollout({ kind, workload, current }: { kind: string; workload: Workload; current?: Revision }): JSX.Element {
  const { desired, ready, updated, total } = replicasOf(kind, workload);
  const rolling = isRollingOut(kind, workload);
  const steps = workload.metadata.annotations?.["dhow.dev/rollout-steps"];
  const done = rolling ? updated : ready;
  const word = rolling ? "updated" : kind === "Job" ? "completed" : "ready";
  const details = [
    rolling && `${number(ready)} ready`,
    rolling && total > updated && `${number(total - updated)} old`,
    rolling && steps && `in steps of ${steps}`,
    workload.spec.paused && "rollouts are paused",
    current && `revision ${current.number}`,
  ];
  return (
    <div class="card panel rollout">
      <div class="section-head">
        <strong>
          {rolling && "Rolling out: "}
          {number(done)} of {number(desired)} {word}
        </strong>
        <span class="muted">{details.filter(Boolean).join(" · ")}</span>
      </div>
      <Bar parts={[[rolling ? "busy" : "ok", done]]} total={desired} />
    </div>
  );
}
