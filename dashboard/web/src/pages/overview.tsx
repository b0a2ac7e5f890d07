// The first page: the current problems, then capacity and nodes.
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { useCell } from "../client/cell.ts";
import { useCluster, usePoll, useTraffic } from "../client/cluster.ts";
import { link } from "../client/streams.ts";
import { type Tree, useObjects, usePods, useTree } from "../client/watch.ts";
import { recentDenials } from "../core/denial.ts";
import { bytes, cores, count, number, percent, quantity, sentence } from "../core/format.ts";
import { nodeHealth, TONES, type Tone } from "../core/health.ts";
import type { Node } from "../core/kube.ts";
import { type ControlStatus, controlProblems, nodeProblem } from "../core/problems.ts";
import { KINDS, pagePath } from "../core/resources.ts";
import { podRowHealth } from "../core/tree.ts";
import { type PodRow, ROUTES } from "../protocol.ts";
import { Bar, Button, Link, Notice, Page, type Parent, Pending, Section, Status } from "../ui/basics.tsx";
import { Charts } from "../ui/charts.tsx";
import { Icon } from "../ui/icon.tsx";
import { DenialCard, FindingCard, ProblemCard, useFindings } from "../ui/problem.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { NoWorkloads } from "./workloads.tsx";

/** The problems on one page. Each one holds a few streams open. */
const PROBLEMS_SHOWN = 8;

export function Overview(): JSX.Element {
  const { namespace, clusterWide } = useCluster();
  const tree = useTree(namespace);
  const nodes = useObjects<Node>(KINDS.Node).items;
  const control = usePoll<ControlStatus>(`${ROUTES.api}/dhow/v1/status`, 5000).value;
  // Requests count against a node whatever their namespace.
  const everyPod = usePods("", {}, clusterWide && tree.synced);
  const requested = useMemo(() => (everyPod.synced ? requestsByNode(everyPod.items) : undefined), [everyPod]);
  const workloads = tree.roots.filter(({ kind }) => kind !== "Pod");
  return (
    <Page title="Overview">
      <div class="tiles">
        <Tally
          title="Workloads"
          to="/workloads"
          word="healthy"
          tones={tree.synced ? workloads.map(({ health }) => health.tone) : undefined}
        />
        <Tally
          title="Pods"
          to={pagePath(KINDS.Pod)}
          word="ready"
          tones={tree.pods.synced ? tree.pods.items.map((pod) => podRowHealth(pod).tone) : undefined}
        />
        {nodes.length > 0 && (
          <Tally title="Nodes" to={pagePath(KINDS.Node)} word="healthy" tones={nodes.map((node) => nodeHealth(node).tone)} />
        )}
        {nodes.length > 0 &&
          clusterWide &&
          CAPACITIES.map(({ key, title, format }) => {
            const total = nodes.reduce((sum, node) => sum + allocatable(node, key), 0);
            const used = requested && [...requested.values()].reduce((sum, requests) => sum + requests[key], 0);
            return (
              <div class="card tile" key={key}>
                <Figure title={title} value={used === undefined ? "–" : percent(used / (total || 1))} of={`of ${format(total)}`}>
                  <Bar parts={[["busy", used ?? 0]]} total={total} />
                </Figure>
              </div>
            );
          })}
      </div>
      <Problems tree={tree} nodes={nodes} control={control} />
      <Section title="Usage">
        <Charts query={{ namespace }} />
      </Section>
      {nodes.length > 0 && (
        <Section title="Nodes">
          <Table label="Nodes" columns={nodeColumns(requested)} rows={nodes} rowKey={(node) => node.metadata.name} />
        </Section>
      )}
      {control && (
        <Section title="Control nodes">
          <Table label="Control nodes" columns={MEMBER_COLUMNS} rows={control.members} rowKey={(member) => member.address} />
        </Section>
      )}
    </Page>
  );
}

function Figure({ title, value, of, children }: Parent & { title: string; value: string; of: string }): JSX.Element {
  return (
    <>
      <span class="muted">{title}</span>
      <span>
        <strong>{value}</strong> <span class="muted">{of}</span>
      </span>
      {children}
    </>
  );
}

/** Counts objects by health. Finished and idle ones are left out. */
function Tally({ title, to, word, tones }: { title: string; to: string; word: string; tones?: Tone[] }): JSX.Element {
  const active = tones?.filter((tone) => tone !== "idle") ?? [];
  const size = (tone: Tone): number => active.filter((other) => other === tone).length;
  return (
    <Link to={to} look="card tile">
      <Figure title={title} value={tones ? number(size("ok")) : "–"} of={tones ? `of ${number(active.length)} ${word}` : ""}>
        <Bar parts={TONES.toReversed().map((tone) => [tone, size(tone)])} total={active.length} />
      </Figure>
    </Link>
  );
}

function Problems({ tree, nodes, control }: { tree: Tree; nodes: Node[]; control?: ControlStatus }): JSX.Element {
  const { namespace } = useCluster();
  const { value: traffic, error: trafficError } = useTraffic(namespace);
  const findings = useFindings(tree.roots, namespace);
  const live = useCell(link).state === "live";
  const [page, setPage] = useState(0);
  const cards = [
    ...(control ? controlProblems(control) : []).map((problem) => <ProblemCard key={problem.title} problem={problem} />),
    ...nodes.flatMap((node) => {
      const problem = nodeProblem(node);
      const subject = (
        <Link to={pagePath(KINDS.Node, node.metadata)} row>
          {node.metadata.name}
        </Link>
      );
      return problem ? <ProblemCard key={node.metadata.uid} problem={problem} subject={subject} /> : [];
    }),
    ...findings.map((finding) => <FindingCard key={finding.branch.uid} finding={finding} />),
    ...recentDenials(traffic).map((denied) => <DenialCard key={denied.key} denied={denied} roots={tree.roots} />),
  ];
  if (cards.length === 0) {
    if (!tree.pods.synced)
      return (
        <div class="card">
          <Pending error={tree.pods.error} />
        </div>
      );
    if (tree.roots.length === 0) return <NoWorkloads />;
    if (!live) return <Notice tone="idle" text="There were no problems when the cluster last responded." />;
    const gap = trafficError?.message ?? traffic?.notice;
    const scope = gap
      ? `Failing Pods and failed rollouts appear here. Denied connections could not be checked${traffic?.windowMs ? " in full" : ""}. ${sentence(gap)}`
      : "Failing Pods, failed rollouts, unhealthy nodes and denied connections appear here.";
    return (
      <p class="card all-clear">
        <Icon name="check" />
        <strong>No problems</strong>
        <span class="muted">{scope}</span>
      </p>
    );
  }
  const pages = Math.ceil(cards.length / PROBLEMS_SHOWN);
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
    <Section title={count(cards.length, "problem")} aside={pager}>
      <div class="card">{cards.slice(current * PROBLEMS_SHOWN, (current + 1) * PROBLEMS_SHOWN)}</div>
    </Section>
  );
}

type Requests = Record<"cpu" | "memory" | "pods", number>;

const CAPACITIES = [
  { key: "cpu", title: "CPU requested", format: cores },
  { key: "memory", title: "Memory requested", format: bytes },
] as const;

function allocatable(node: Node, key: keyof Requests): number {
  return quantity(node.status?.allocatable?.[key]);
}

function requestsByNode(pods: PodRow[]): Map<string, Requests> {
  const sums = new Map<string, Requests>();
  for (const { node, health, cpu = 0, memory = 0 } of pods) {
    if (!node || health === "done") continue;
    const sum = sums.get(node) ?? { cpu: 0, memory: 0, pods: 0 };
    sums.set(node, { cpu: sum.cpu + cpu / 1000, memory: sum.memory + memory, pods: sum.pods + 1 });
  }
  return sums;
}

function nodeColumns(requested: Map<string, Requests> | undefined): Column<Node>[] {
  const meters = [...CAPACITIES, { key: "pods", title: "Pods", format: number } as const].map(
    ({ key, title, format }): Column<Node> => {
      const used = (node: Node): number => requested?.get(node.metadata.name)?.[key] ?? 0;
      return {
        name: title,
        width: 220,
        minor: true,
        sort: used,
        cell: (node) => (
          <span class="meter">
            <Bar parts={[["busy", used(node)]]} total={allocatable(node, key)} />
            {requested ? format(used(node)) : "–"} / {format(allocatable(node, key))}
          </span>
        ),
      };
    },
  );
  return [
    {
      name: "Name",
      width: 140,
      grow: true,
      sort: (node) => node.metadata.name,
      cell: ({ metadata }) => (
        <Link to={pagePath(KINDS.Node, metadata)} row>
          {metadata.name}
        </Link>
      ),
    },
    {
      name: "Status",
      width: 150,
      sort: (node) => TONES.indexOf(nodeHealth(node).tone),
      cell: (node) => <Status health={nodeHealth(node)} />,
    },
    ...meters,
  ];
}

const MEMBER_COLUMNS: Column<ControlStatus["members"][number]>[] = [
  { name: "Name", width: 120, grow: true, cell: (member) => member.name },
  {
    name: "Status",
    width: 150,
    cell: ({ reachable }) => (
      <Status health={reachable ? { tone: "ok", label: "Reachable" } : { tone: "bad", label: "Unreachable" }} />
    ),
  },
  { name: "Role", width: 220, minor: true, cell: (member) => member.role },
  { name: "Address", width: 220, minor: true, cell: (member) => member.address },
  { name: "Version", width: 220, minor: true, cell: (member) => member.version },
];
