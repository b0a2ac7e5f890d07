// Cards that explain a problem: the symptom, the cause, the evidence and the next step.
import type { ComponentChildren, JSX } from "preact";
import { loadYaml } from "../client/apply.ts";
import { clock, useCell } from "../client/cell.ts";
import { useCan } from "../client/cluster.ts";
import { deploy } from "../client/draft.ts";
import { useLog } from "../client/logs.ts";
import { useObject, useObjects } from "../client/watch.ts";
import { allowingPolicy, type Denied, denialProblem, draftPorts, guarded, peerName } from "../core/denial.ts";
import { age, count, sentence } from "../core/format.ts";
import type { KubeEvent, NetworkPolicy, Pod } from "../core/kube.ts";
import { lastOutput } from "../core/logs.ts";
import { type Problem, podProblem } from "../core/problems.ts";
import { KINDS, pagePath } from "../core/resources.ts";
import { type Branch, type Finding, findings } from "../core/tree.ts";
import type { TrafficNode } from "../protocol.ts";
import { Button, Link, type Parent, Prose } from "./basics.tsx";
import { toastError } from "./dialog.tsx";
import { Icon } from "./icon.tsx";

/** The lines that are read, enough to see past a backtrace. */
const OUTPUT_TAIL = 50;

const EVIDENCE = {
  logs: "View logs",
  program: "View program",
  events: "View events",
  yaml: "View YAML",
  scheduling: "See each node",
  metrics: "View usage",
};

interface CardProps extends Parent {
  problem: Problem;
  subject?: ComponentChildren;
  actions?: ComponentChildren;
}

export function ProblemCard({ problem, subject, actions, children }: CardProps): JSX.Element {
  return (
    <article class={`problem ${problem.tone}`}>
      <Icon name={problem.tone === "bad" ? "error" : "warning"} />
      <div>
        <p class="problem-head">
          <strong>{problem.title}</strong>
          {subject && <span class="muted">{subject}</span>}
        </p>
        <p>
          <Prose text={problem.cause} />
        </p>
        {children}
        <p class="next">
          <span>Next step</span> <Prose text={problem.next} />
        </p>
      </div>
      <div class="tools">{actions}</div>
    </article>
  );
}

export function Evidence({ problem: { tab }, page }: { problem: Problem; page(tab: string): string }): JSX.Element | null {
  return tab ? (
    <Link to={page(tab)} look="button">
      {EVIDENCE[tab]}
    </Link>
  ) : null;
}

export function usePodProblem(pod: Pod | undefined): Problem | undefined {
  const now = useCell(clock);
  // Only a Pod that is slow to start needs its events for an explanation.
  const slow = pod && podProblem(pod, [], now)?.tab === "events";
  const fieldSelector = `involvedObject.uid=${pod?.metadata.uid},type=Warning`;
  const events = useObjects<KubeEvent>(slow ? KINDS.Event : undefined, pod?.metadata.namespace, { fieldSelector });
  return pod && podProblem(pod, events.items, now);
}

/** Shows the last lines that a failed container wrote. */
export function LastOutput({ pod, problem: { output } }: { pod: Pod; problem: Problem }): JSX.Element | null {
  const { namespace = "", name } = pod.metadata;
  const source = output && { namespace, pod: name, container: output.container, previous: output.previous, tail: OUTPUT_TAIL };
  const lines = lastOutput(useLog(source).lines.map(({ text }) => text));
  return lines.length > 0 ? <pre class="output">{lines.join("\n")}</pre> : null;
}

export function useFindings(roots: Branch[], namespace: string): Finding[] {
  const refusals = useObjects<KubeEvent>(KINDS.Event, namespace, { fieldSelector: "reason=FailedCreate" });
  return findings(roots, refusals.items, useCell(clock));
}

/** Explains a workload's problem through one of its Pods. Only that Pod is watched in full. */
export function FindingCard({ finding: { branch, own, pods } }: { finding: Finding }): JSX.Element {
  const [sample] = pods;
  const { object: pod } = useObject<Pod>(KINDS.Pod, branch.namespace, sample?.name);
  const detailed = usePodProblem(pod);
  const problem: Problem = detailed ??
    own ?? {
      tone: sample?.problem ? "bad" : "warn",
      title: sample?.problem?.reason ?? "Not ready",
      cause: sentence(sample?.problem?.message ?? "the Pod does not accept traffic at the moment"),
      next: "Read the Pod's events and logs.",
      tab: "events",
    };
  const resource = KINDS[branch.kind];
  // The template is edited in the workload; all other evidence is in the Pod.
  const page = (tab: string): string =>
    sample && problem !== own && tab !== "yaml" ? pagePath(KINDS.Pod, sample, tab) : pagePath(resource, branch, tab);
  const subject = (
    <>
      {branch.kind}{" "}
      <Link to={pagePath(resource, branch)} row>
        {branch.namespace}/{branch.name}
      </Link>
      {branch.pods.length > 1 && pods.length > 0 && ` · ${pods.length} of ${count(branch.pods.length, "Pod")}`}
    </>
  );
  return (
    <ProblemCard problem={problem} subject={subject} actions={<Evidence problem={problem} page={page} />}>
      {own && own !== problem && (
        <p>
          <Prose text={`${own.title}: ${own.cause}`} />
        </p>
      )}
      {pod && <LastOutput pod={pod} problem={problem} />}
    </ProblemCard>
  );
}

export function branchOf(roots: Branch[], { kind, namespace, name }: TrafficNode): Branch | undefined {
  return kind === "workload" ? roots.find((root) => root.name === name && root.namespace === namespace) : undefined;
}

export function DenialCard({ denied, roots }: { denied: Denied; roots: Branch[] }): JSX.Element {
  const { namespace } = guarded(denied);
  const policies = useObjects<NetworkPolicy>(namespace ? KINDS.NetworkPolicy : undefined, namespace);
  const labels = useObject(KINDS.Namespace, undefined, denied.policies.length === 0 ? namespace : undefined).object?.metadata
    .labels;
  const attempts = denied.denials.reduce((sum, { recent }) => sum + recent, 0);
  const lastMs = Math.min(...denied.denials.map((denial) => denial.lastMs ?? 0));
  const mayAllow = useCan("create", KINDS.NetworkPolicy, { namespace });
  const caller = branchOf(roots, denied.source);
  const source = caller?.workload?.spec.selector;
  const destination = branchOf(roots, denied.destination)?.workload?.spec.selector;
  const [name] = denied.policies;
  const from = denied.source.namespace
    ? `${denied.source.namespace}/${denied.source.name}`
    : peerName(denied.source).toLowerCase();
  const subject = (
    <>
      from{" "}
      {caller ? (
        <Link to={pagePath(KINDS[caller.kind], caller)} row>
          {from}
        </Link>
      ) : (
        from
      )}{" "}
      · {count(attempts, "attempt")} in the last minute, most recently about {age(0, lastMs)} ago
    </>
  );
  const actions = (
    <>
      {mayAllow && source && destination && draftPorts(denied).length > 0 && (
        <Button
          onClick={() =>
            loadYaml().then(({ print }) => deploy(print(allowingPolicy(denied, { source, destination }))), toastError)
          }
        >
          Draft a rule
        </Button>
      )}
      {name && (
        <Link to={pagePath(KINDS.NetworkPolicy, { namespace, name }, "yaml")} look="button">
          View policy
        </Link>
      )}
    </>
  );
  return <ProblemCard problem={denialProblem(denied, policies.items, labels)} subject={subject} actions={actions} />;
}
