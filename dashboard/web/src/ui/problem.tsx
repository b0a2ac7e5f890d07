// Cards that explain a problem: the symptom, the cause, the evidence and the next step.
import type { ComponentChildren, JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { loadYaml } from "../client/apply.ts";
import { useCan, useCluster, useFindings } from "../client/cluster.ts";
import { deploy } from "../client/draft.ts";
import type { Loaded } from "../client/load.ts";
import { useLog } from "../client/logs.ts";
import { useObject, useObjects, useWorkloads } from "../client/watch.ts";
import { allowingPolicy, type Denied, denialProblem, draftPorts, guarded, peerName } from "../core/denial.ts";
import { SEVERITY_TONES } from "../core/findings.ts";
import { age, count, sentence, visible } from "../core/format.ts";
import { type Metadata, type NetworkPolicy, type Selector, templateOf, type Workload } from "../core/kube.ts";
import { lastOutput } from "../core/logs.ts";
import { findKind, isKind, KINDS, pagePath, type Resource, withQuery } from "../core/resources.ts";
import { type Branch, buildTree } from "../core/tree.ts";
import type { Explanation, Problem, Report, TrafficNode } from "../protocol.ts";
import { Age, Button, Link, Notice, type Parent, Prose, Reference, Section } from "./basics.tsx";
import { toastError } from "./dialog.tsx";
import { Icon } from "./icon.tsx";

/** The lines that are read, enough to see past a backtrace. */
const OUTPUT_TAIL = 50;
/** The problems on one page. Each one may hold a log stream open. */
const PROBLEMS_SHOWN = 8;
const AFFECTED_SHOWN = 6;

const EVIDENCE = {
  logs: "View logs",
  program: "View program",
  events: "View events",
  yaml: "View YAML",
  scheduling: "See each node",
  metrics: "View usage",
};

interface CardProps extends Parent {
  problem: Explanation;
  subject?: ComponentChildren;
  actions?: ComponentChildren;
}

function Card({ problem, subject, actions, children }: CardProps): JSX.Element {
  return (
    <article class={`problem ${SEVERITY_TONES[problem.severity]}`}>
      <Icon name={problem.severity} />
      <div>
        <p class="problem-head">
          <strong>
            <Prose text={problem.title} />
          </strong>
          {subject && <span class="muted">{subject}</span>}
        </p>
        <p>
          <Prose text={problem.cause} />
        </p>
        {children}
        {problem.next && (
          <p class="next">
            <span>Next step</span> <Prose text={problem.next} />
          </p>
        )}
      </div>
      <div class="tools">{actions}</div>
    </article>
  );
}

interface ListProps {
  problems: Problem[];
  /** The Pod whose evidence is wanted. */
  pod?: string;
}

/** Lists problems of the diagnosis, and its notes apart from them. */
export function ProblemList({ problems, pod }: ListProps): JSX.Element {
  return (
    <>
      <PagedList noun="problem" problems={problems.filter(({ severity }) => severity !== "note")} pod={pod} />
      <PagedList noun="note" problems={problems.filter(({ severity }) => severity === "note")} pod={pod} />
    </>
  );
}

function PagedList({ noun, problems, pod }: ListProps & { noun: string }): JSX.Element | null {
  const [page, setPage] = useState(0);
  if (problems.length === 0) return null;
  const pages = Math.ceil(problems.length / PROBLEMS_SHOWN);
  const current = Math.min(page, pages - 1);
  const pager = pages > 1 && (
    <div class="tools">
      <span class="muted">
        Page {current + 1} of {pages}
      </span>
      <Button disabled={current === 0} onClick={() => setPage(current - 1)}>
        Previous
      </Button>
      <Button disabled={current === pages - 1} onClick={() => setPage(current + 1)}>
        Next
      </Button>
    </div>
  );
  return (
    <Section title={count(problems.length, noun)} aside={pager}>
      <div class="card">
        {problems.slice(current * PROBLEMS_SHOWN, (current + 1) * PROBLEMS_SHOWN).map((problem) => (
          <ProblemCard
            key={JSON.stringify([problem.code, problem.object])}
            problem={problem}
            pod={pod && problem.pods.includes(pod) ? pod : problem.pods[0]}
          />
        ))}
      </div>
    </Section>
  );
}

/** Lists the problems that concern one object, or one of its `pods`. */
export function ObjectProblems({
  resource,
  metadata: { namespace = "", name },
  pods = [],
}: {
  resource: Resource;
  metadata: Metadata;
  pods?: { name: string }[];
}): JSX.Element {
  const { findings, error } = useFindings(namespace);
  const problems = findings.of({ kind: resource.kind, namespace, name }, pods);
  return (
    <>
      <Gaps error={error} />
      <ProblemList problems={problems} pod={isKind(resource, "Pod") ? name : undefined} />
    </>
  );
}

/** Explains why a status is "Not checked". */
export function Gaps({ value, error }: Loaded<Report>): JSX.Element {
  const gaps = value?.unchecked.length && "The diagnosis is incomplete. The Overview lists what could not be checked.";
  return <Notice tone="idle" text={error ? `Problems could not be checked. ${sentence(error.message)}` : gaps || undefined} />;
}

function place(kind: string, [first, ...others]: string[]): string {
  return first === undefined ? "" : ` · ${kind} ${visible(first)}${others.length > 0 ? ` and ${others.length} more` : ""}`;
}

function ProblemCard({ problem, pod }: { problem: Problem; pod?: string }): JSX.Element {
  const { object, pods, affects, evidence, since, view, output, sites = [], nodes = [] } = problem;
  const { namespace = "" } = object;
  const resource = findKind(useCluster().resources, object.apiVersion, object.kind);
  const log = useLog(output && pod ? { namespace, pod, ...output, tail: OUTPUT_TAIL } : undefined);
  const lines = lastOutput(log.lines.map(({ text }) => text));
  const name = visible(namespace ? `${namespace}/${object.name}` : object.name);
  const subject = (
    <>
      {visible(object.kind)}{" "}
      {resource ? (
        <Link to={pagePath(resource, object)} row>
          {name}
        </Link>
      ) : (
        name
      )}
      {pods.length > 1 && ` · ${count(pods.length, "Pod")}`}
      {place("Site", sites)}
      {place("node", nodes)}
      {since && Date.parse(since) > 0 && (
        <>
          {" "}
          · for <Age since={since} />
        </>
      )}
    </>
  );
  // The template is edited in the workload; all other evidence is in the Pod.
  const page =
    pod && view !== "yaml" ? pagePath(KINDS.Pod, { namespace, name: pod }, view) : resource && pagePath(resource, object, view);
  const [to, label] =
    problem.code === "ConnectionDenied"
      ? [withQuery("/traffic", { ns: namespace }), "View traffic"]
      : [page, view && EVIDENCE[view]];
  return (
    <Card
      problem={problem}
      subject={subject}
      actions={
        to &&
        label && (
          <Link to={to} look="button">
            {label}
          </Link>
        )
      }
    >
      {evidence.length > 0 && (
        <ul class="evidence" aria-label="Evidence">
          {evidence.map((text) => (
            <li key={text}>
              <Prose text={text} />
            </li>
          ))}
        </ul>
      )}
      {lines.length > 0 && <pre class="output">{lines.join("\n")}</pre>}
      {affects.length > 0 && (
        <p class="next">
          <span>Affects</span>
          {affects.slice(0, AFFECTED_SHOWN).map((other, index) => [index > 0 ? ", " : " ", <Reference key={index} {...other} />])}
          {affects.length > AFFECTED_SHOWN && ` and ${affects.length - AFFECTED_SHOWN} more`}
        </p>
      )}
    </Card>
  );
}

export function branchOf(roots: Branch[], { kind, namespace, name }: TrafficNode): Branch | undefined {
  // A Job that was started by hand is counted under its own name, and not under that of its CronJob.
  const has = (root: Branch): boolean =>
    root.name === name || (root.kind === "CronJob" && root.children.some((job) => job.name === name));
  return kind === "workload" ? roots.find((root) => root.namespace === namespace && has(root)) : undefined;
}

/** A CronJob has no selector, so its template's labels stand in. Without any, a rule would cover the whole namespace. */
function podSelector(workload: Workload | undefined): Selector | undefined {
  const matchLabels = (workload && templateOf(workload)?.metadata?.labels) ?? {};
  return workload?.spec.selector ?? (Object.keys(matchLabels).length > 0 ? { matchLabels } : undefined);
}

/** Finds the workload at one end of a call, which need not be in the selected namespace. */
function useBranch(end: TrafficNode): Branch | undefined {
  const { namespace } = useCluster();
  const { lists } = useWorkloads(namespace && (end.namespace ?? namespace));
  const roots = useMemo(() => buildTree(lists, []), [lists]);
  return branchOf(roots, end);
}

export function DenialCard({ denied }: { denied: Denied }): JSX.Element {
  const { namespace } = guarded(denied);
  const policies = useObjects<NetworkPolicy>(namespace ? KINDS.NetworkPolicy : undefined, namespace);
  const labels = useObject(KINDS.Namespace, undefined, denied.policies.length === 0 ? namespace : undefined).object?.metadata
    .labels;
  const attempts = denied.denials.reduce((sum, { recent }) => sum + recent, 0);
  const lastMs = Math.min(...denied.denials.map((denial) => denial.lastMs ?? 0));
  const mayAllow = useCan("create", KINDS.NetworkPolicy, { namespace });
  const caller = useBranch(denied.source);
  const source = podSelector(caller?.workload);
  const destination = podSelector(useBranch(denied.destination)?.workload);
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
  return <Card problem={denialProblem(denied, policies.items, labels)} subject={subject} actions={actions} />;
}
