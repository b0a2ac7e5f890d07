// The map of calls between workloads.
import type { JSX } from "preact";
import { useMemo } from "preact/hooks";
import { useCluster, useFindings, useTraffic } from "../client/cluster.ts";
import { useLoad } from "../client/load.ts";
import { useParameter } from "../client/router.ts";
import { useWorkloads } from "../client/watch.ts";
import { peerName, portsText, recentDenials } from "../core/denial.ts";
import { NOT_CHECKED } from "../core/findings.ts";
import { bytes, count, number, seconds, visible } from "../core/format.ts";
import { DENIED, edgeHealth } from "../core/outcomes.ts";
import { KINDS, pagePath } from "../core/resources.ts";
import { matcher } from "../core/search.ts";
import { type Health, TONES } from "../core/tone.ts";
import { type Branch, buildTree } from "../core/tree.ts";
import type { TrafficEdge, TrafficNode } from "../protocol.ts";
import { Button, Empty, Filter, Link, Notice, Page, Pending, Section, Status } from "../ui/basics.tsx";
import { perSecond } from "../ui/charts.tsx";
import { Icon, type IconName } from "../ui/icon.tsx";
import { branchOf, DenialCard } from "../ui/problem.tsx";
import { SheetTable } from "../ui/sheet.tsx";
import { type Column, Table } from "../ui/table.tsx";

/** The calls that the map draws. More are unreadable and slow to lay out; the table has them all. */
const MAP_EDGES_MAX = 80;
const DENIALS_SHOWN = 8;
const BOX = { width: 184, height: 54 };
const LABEL = { width: 104, height: 38 };
const ICONS: Record<TrafficNode["kind"], IconName> = {
  workload: "pod",
  service: "service",
  proxy: "globe",
  ingress: "service",
  route: "service",
  node: "node",
  outside: "globe",
  other: "globe",
};
const KIND_NAMES: Partial<Record<TrafficNode["kind"], string>> = { ingress: "Ingress", route: "Route", service: "Service" };

interface Call extends TrafficEdge {
  key: string;
  from: TrafficNode;
  to: TrafficNode;
  health: Health;
}

export function TrafficPage(): JSX.Element {
  const { namespace } = useCluster();
  const { value: traffic, error } = useTraffic(namespace);
  const { lists } = useWorkloads(namespace);
  const { findings } = useFindings(namespace);
  const roots = useMemo(() => buildTree(lists, [], findings), [lists, findings]);
  const [query, setQuery] = useParameter("q");
  const [probes, setProbes] = useParameter("nodes");
  const matches = matcher(query);
  const nodes = new Map(traffic?.nodes.map((node) => [node.id, node]));
  const calls = (traffic?.edges ?? []).flatMap((edge): Call[] => {
    const [from, to] = [nodes.get(edge.source), nodes.get(edge.destination)];
    if (!from || !to || !matches([fullName(from), from.hosts, fullName(to)].join(" "))) return [];
    return [{ ...edge, key: `${from.id} ${to.id}`, from, to, health: edgeHealth(edge) }];
  });
  const weight = (call: Call): number => (call.health.tone === "bad" ? 1e9 : (call.requests ?? 0) + call.connections);
  // Agents before 0.6 count their probes, which would add an arrow to most workloads. The only way in is always drawn.
  const called = new Set(calls.flatMap(({ from, to, health }) => (from.kind === "node" || health === DENIED ? [] : to.id)));
  const relevant = calls.filter(({ from, to }) => probes || from.kind !== "node" || !called.has(to.id));
  const drawn = new Set(relevant.toSorted((a, b) => weight(b) - weight(a)).slice(0, MAP_EDGES_MAX));
  const denials = recentDenials(traffic);
  const failed = calls.flatMap(({ from, to, proxyErrors }) => (proxyErrors ? [[fullName(from), fullName(to), proxyErrors]] : []));
  const window = traffic?.windowMs ? `Rates over the last ${Math.round(traffic.windowMs / 1000)} s` : "Collecting samples…";
  return (
    <Page title="Traffic">
      <div class="tools toolbar">
        <Filter label="Filter by workload" value={query} onChange={setQuery} />
        <Button pressed={!!probes} onClick={() => setProbes(probes ? "" : "1")}>
          All calls from nodes
        </Button>
        <span class="muted spacer">{traffic && window}</span>
      </div>
      <Notice tone="idle" text={traffic?.notice} />
      {relevant.length > drawn.size && (
        <Notice
          tone="idle"
          text={`The map shows the ${drawn.size} busiest of ${calls.length} calls. Filter to see the others.`}
        />
      )}
      {!traffic ? (
        <Pending error={error} />
      ) : calls.length === 0 ? (
        <Empty icon="traffic" title={query ? "No calls match" : "No traffic yet"}>
          <p>Each node counts the calls to its Pods. Send a request to a Service or an Ingress, and it appears here.</p>
        </Empty>
      ) : (
        <>
          <TrafficMap calls={calls.filter((call) => drawn.has(call))} roots={roots} />
          {denials.length > 0 && (
            <Section title={count(denials.length, "denied connection")}>
              <div class="card">
                {denials.slice(0, DENIALS_SHOWN).map((denied) => (
                  <DenialCard key={denied.key} denied={denied} />
                ))}
              </div>
            </Section>
          )}
          {failed.length > 0 && (
            <Section title="Proxy errors">
              <div class="card panel">
                <SheetTable sheet={{ title: "Proxy errors", columns: ["From", "To", "Response"], rows: failed }} />
              </div>
            </Section>
          )}
          <Section title="Calls">
            <Table label="Calls" columns={COLUMNS} rows={calls} rowKey={(call) => call.key} />
          </Section>
        </>
      )}
    </Page>
  );
}

interface Point {
  x: number;
  y: number;
}

interface Layout {
  width: number;
  height: number;
  box(id: string): Point;
  label(call: Call): Point;
}

function arrange({ Graph, layout }: typeof import("../vendor/layout.ts"), pairs: [string, string][]): Layout {
  const graph = new Graph();
  graph.setGraph({ rankdir: "LR", nodesep: 26, ranksep: 76, edgesep: 14, marginx: 24, marginy: 28 });
  for (const [source, destination] of pairs) {
    graph.setNode(source, { ...BOX }).setNode(destination, { ...BOX });
    graph.setEdge(source, destination, { ...LABEL, labelpos: "c" });
  }
  layout(graph);
  const { width = 0, height = 0 } = graph.graph();
  return { width, height, box: (id) => graph.node(id), label: (call) => graph.edge(call.source, call.destination) };
}

/** Returns a curve from the side of one box through the label to the side of the other. */
function curve(from: Point, label: Point, to: Point): string {
  const side = (box: Point, gap: number): Point => ({ x: box.x + Math.sign(label.x - box.x) * (BOX.width / 2 + gap), y: box.y });
  const [start, end] = [side(from, 0), side(to, 3)];
  const reach = (Math.sign(end.x - start.x) * LABEL.width) / 4;
  const bend = (a: Point, b: Point): string => `C${(a.x + b.x) / 2} ${a.y} ${(a.x + b.x) / 2} ${b.y} ${b.x} ${b.y}`;
  const [enter, leave] = [
    { x: label.x - reach, y: label.y },
    { x: label.x + reach, y: label.y },
  ];
  return `M${start.x} ${start.y}${bend(start, enter)}L${leave.x} ${leave.y}${bend(leave, end)}`;
}

function TrafficMap({ calls, roots }: { calls: Call[]; roots: Branch[] }): JSX.Element {
  const { value: library, error } = useLoad("layout", () => import("../vendor/layout.ts"));
  // The boxes move only when a call appears or disappears.
  const shape = JSON.stringify(calls.map(({ source, destination }) => [source, destination]).sort());
  const layout = useMemo(() => library && arrange(library, JSON.parse(shape)), [library, shape]);
  if (!layout) return <Pending error={error} />;
  const nodes = new Map(
    calls.flatMap(({ from, to }) => [
      [from.id, from],
      [to.id, to],
    ]),
  );
  const place = ({ x, y }: Point, size: typeof BOX): Record<string, number> => ({
    x: x - size.width / 2,
    y: y - size.height / 2,
    ...size,
  });
  return (
    <section class="card map" aria-label="Traffic map" tabIndex={0}>
      <svg
        viewBox={`0 0 ${layout.width} ${layout.height}`}
        style={{ maxWidth: `${layout.width}px`, minWidth: `${layout.width * 0.7}px` }}
        role="presentation"
      >
        {TONES.map((tone) => (
          <marker
            key={tone}
            id={`arrow-${tone}`}
            class={tone}
            viewBox="0 0 8 8"
            refX="6"
            refY="4"
            markerWidth="9"
            markerHeight="9"
            markerUnits="userSpaceOnUse"
            orient="auto"
          >
            <path d="M0 0l8 4-8 4z" />
          </marker>
        ))}
        {calls.map((call) => (
          <path
            key={call.key}
            class={`edge ${call.health.tone}`}
            d={curve(layout.box(call.source), layout.label(call), layout.box(call.destination))}
            stroke-width={Math.min(4, 1.25 + Math.log10(1 + (call.requests ?? call.connections)))}
            marker-end={`url(#arrow-${call.health.tone})`}
          />
        ))}
        {calls.map((call) => (
          <foreignObject key={call.key} {...place(layout.label(call), LABEL)}>
            <EdgeLabel call={call} />
          </foreignObject>
        ))}
        {[...nodes.values()].map((node) => (
          <foreignObject key={node.id} {...place(layout.box(node.id), BOX)}>
            <Box node={node} branch={branchOf(roots, node)} />
          </foreignObject>
        ))}
      </svg>
    </section>
  );
}

function EdgeLabel({ call: { health, requests, connections, bytes: transferred, p95, denied } }: { call: Call }): JSX.Element {
  const rate = requests
    ? `${number(requests)} req/s`
    : connections > 0
      ? `${number(connections)} conn/s`
      : `${bytes(transferred)}/s`;
  const ports = portsText(
    denied.filter(({ recent }) => recent > 0),
    1,
  );
  const [first, second] = {
    bad: health === DENIED ? [health.label, ports] : [rate, health.label],
    warn: [rate, health.label],
    ok: [rate, p95 === undefined ? "" : `p95 ${latency(p95)}`],
    busy: [rate, health.label],
    idle: [health.label],
  }[health.tone];
  return (
    <div class={`edge-label ${health.tone}`}>
      <span>
        <b>{first}</b>
        {second}
      </span>
    </div>
  );
}

function Box({ node, branch }: { node: TrafficNode; branch?: Branch }): JSX.Element {
  const detail = [KIND_NAMES[node.kind], node.hosts?.join(", ") || node.namespace].filter(Boolean).join(" · ");
  const content = (
    <>
      <Icon name={ICONS[node.kind]} />
      <span title={`${peerName(node)} ${detail}`}>
        <b>{peerName(node)}</b>
        <small>
          {branch && branch.health.tone !== "ok" && branch.health !== NOT_CHECKED ? `${detail} · ${branch.health.label}` : detail}
        </small>
      </span>
    </>
  );
  const resource = node.kind === "ingress" ? KINDS.Ingress : node.kind === "service" && KINDS.Service;
  const to = branch ? pagePath(KINDS[branch.kind], branch) : resource && pagePath(resource, node);
  const look = `box ${branch?.health.tone ?? "idle"}`;
  return to ? (
    <Link to={to} look={look} row>
      {content}
    </Link>
  ) : (
    <div class={look}>{content}</div>
  );
}

function latency(milliseconds: number | undefined): string {
  return milliseconds === undefined ? "–" : seconds(milliseconds / 1000);
}

/** An Ingress, a Service and a workload often share a name, so the first two get their kind. */
function fullName(node: TrafficNode): string {
  return visible(node.namespace ? `${KIND_NAMES[node.kind] ?? ""} ${node.namespace}/${node.name}`.trim() : peerName(node));
}

function peer(name: string, end: "from" | "to"): Column<Call> {
  const text = (call: Call): string => fullName(call[end]);
  return { name, width: 150, grow: true, sort: text, cell: text };
}

const COLUMNS: Column<Call>[] = [
  peer("From", "from"),
  peer("To", "to"),
  { name: "Status", width: 156, sort: (call) => call.health.label, cell: (call) => <Status health={call.health} /> },
  {
    name: "Requests",
    width: 96,
    numeric: true,
    sort: (call) => -(call.requests ?? -1),
    cell: ({ requests }) => (requests === undefined ? "Unknown" : perSecond(requests)),
  },
  ...(["p50", "p95", "p99"] as const).map(
    (name): Column<Call> => ({
      name,
      width: 86,
      numeric: true,
      minor: true,
      sort: (call) => -(call[name] ?? 0),
      cell: (call) => latency(call[name]),
    }),
  ),
  { name: "Data", width: 104, numeric: true, minor: true, sort: (call) => -call.bytes, cell: (call) => `${bytes(call.bytes)}/s` },
];
