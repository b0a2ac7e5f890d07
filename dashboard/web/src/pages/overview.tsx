// The first page: the current problems, then usage and nodes.
import type { JSX } from "preact";
import { useCell } from "../client/cell.ts";
import { useCluster, usePoll, useReport } from "../client/cluster.ts";
import type { Loaded } from "../client/load.ts";
import { link } from "../client/streams.ts";
import { useObjects, useWorkloads } from "../client/watch.ts";
import { Findings, nodeStatus } from "../core/findings.ts";
import { bytes, compare, number, percent, sentence } from "../core/format.ts";
import type { Node } from "../core/kube.ts";
import { knownRequests } from "../core/outcomes.ts";
import { KINDS, pagePath, withQuery } from "../core/resources.ts";
import { TONES } from "../core/tone.ts";
import { type History, type Report, ROUTES } from "../protocol.ts";
import { Bar, Link, Notice, Page, type Parent, Pending, Prose, Section, Status } from "../ui/basics.tsx";
import { Charts, millicores, perSecond } from "../ui/charts.tsx";
import { Icon } from "../ui/icon.tsx";
import { ProblemList } from "../ui/problem.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { NoWorkloads } from "./workloads.tsx";

/** The response of `/dhow/v1/status`. */
interface ControlStatus {
  members: { name: string; address: string; role: string; reachable: boolean; version?: string }[];
}

export function Overview(): JSX.Element {
  const { namespace, clusterWide } = useCluster();
  const report = useReport(namespace);
  // Requests count against a node whatever their namespace.
  const whole = useReport(namespace && clusterWide ? "" : undefined);
  const widest = whole.value ? whole : report;
  const capacity = widest.value?.capacity ?? [];
  // If nothing could be read, the totals are unknown and not zero.
  const totals = report.value?.unchecked.some(({ what }) => what === "all objects") ? undefined : report.value?.totals;
  const nodes = useObjects<Node>(KINDS.Node).items.toSorted((a, b) => compare(a.metadata.name, b.metadata.name));
  const control = usePoll<ControlStatus>(`${ROUTES.api}/dhow/v1/status`, 5000).value;
  const { lists, synced, error } = useWorkloads(namespace);
  if (error?.code === 403 && !totals?.pods.total) {
    return (
      <Page title="Overview">
        <Pending error={error} />
      </Page>
    );
  }
  return (
    <Page title="Overview">
      <div class="tiles">
        <Tally title="Workloads" to="/workloads" counts={totals?.workloads} />
        <Tally title="Pods" to={pagePath(KINDS.Pod)} counts={totals?.pods} />
        {nodes.length > 0 && <Tally title="Nodes" to={pagePath(KINDS.Node)} counts={totals?.nodes} />}
        <FailedRequests namespace={namespace} />
      </div>
      <Diagnosis {...report} empty={synced && totals?.pods.total === 0 && lists.every(([, objects]) => objects.length === 0)} />
      <ProblemList problems={report.value?.notes ?? []} />
      <Section title="Usage">
        <Charts query={{ namespace }} />
      </Section>
      {nodes.length > 0 && (
        <Section title="Nodes">
          <Table
            label="Nodes"
            columns={nodeColumns(capacity, new Findings(widest))}
            rows={nodes}
            rowKey={(node) => node.metadata.name}
          />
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

function Tally({ title, to, counts }: { title: string; to: string; counts?: Report["totals"]["pods"] }): JSX.Element {
  const { ready = 0, total = 0 } = counts ?? {};
  return (
    <Link to={to} look="card tile">
      <Figure title={title} value={counts ? number(ready) : "–"} of={counts ? `of ${number(total)} ready` : ""}>
        <Bar
          parts={[
            ["ok", ready],
            ["warn", total - ready],
          ]}
          total={total}
        />
      </Figure>
    </Link>
  );
}

function FailedRequests({ namespace }: { namespace: string }): JSX.Element {
  const { value, error } = usePoll<History>(withQuery(ROUTES.history, { namespace }), 3000);
  const total = error ? undefined : value && knownRequests(value).at(-1);
  const failed = total ? Math.min(total, value?.errors.at(-1) ?? 0) : 0;
  const abandoned = total ? Math.min(total - failed, value?.abandoned.at(-1) ?? 0) : 0;
  const title = total && value?.unmeasured.at(-1) ? "Failed requests, where known" : "Failed requests";
  const left = total && abandoned > 0 ? `, ${percent(abandoned / total)} abandoned` : "";
  const of = total ? `of ${perSecond(total)}${left}` : total === 0 ? "no requests" : total === null ? "unknown" : "";
  return (
    <Link to="/traffic" look="card tile">
      <Figure title={title} value={total ? percent(failed / total) : "–"} of={of}>
        <Bar
          parts={[
            ["ok", (total ?? 0) - failed - abandoned],
            ["busy", abandoned],
            ["bad", failed],
          ]}
          total={total ?? 0}
        />
      </Figure>
    </Link>
  );
}

/** `empty` says that nothing has been deployed. */
function Diagnosis({ value: report, error, empty }: Loaded<Report> & { empty: boolean }): JSX.Element {
  const { state } = useCell(link);
  if (!report)
    return (
      <div class="card">
        <Pending error={error} />
      </div>
    );
  if (report.verdict !== "healthy") {
    return (
      <>
        <ProblemList problems={report.problems} />
        {report.unchecked.length > 0 && (
          <Section title="Could not be checked">
            <ul class="card panel" aria-label="Could not be checked">
              {report.unchecked.map(({ what, why }) => (
                <li key={what + why}>
                  <span>
                    <Prose text={what} />
                  </span>
                  <p class="muted">
                    <Prose text={sentence(why)} />
                  </p>
                </li>
              ))}
            </ul>
          </Section>
        )}
      </>
    );
  }
  if (error || state === "offline" || state === "unreachable")
    return <Notice tone="idle" text="There were no problems when the cluster last responded." />;
  if (empty) return <NoWorkloads />;
  return (
    <p class="card all-clear">
      <Icon name="check" />
      <strong>No problems</strong>
      <span class="muted">
        All checks of <code>dhow status</code> have passed.
      </span>
    </p>
  );
}

const CAPACITIES = [
  { key: "cpuMillis", title: "CPU requested", format: millicores },
  { key: "memoryBytes", title: "Memory requested", format: bytes },
  { key: "pods", title: "Pods", format: number },
] as const;

function nodeColumns(capacity: Report["capacity"], findings: Findings): Column<Node>[] {
  const byName = new Map(capacity.map((entry) => [entry.node, entry]));
  const meters = CAPACITIES.map(
    ({ key, title, format }): Column<Node> => ({
      name: title,
      width: 220,
      minor: true,
      sort: ({ metadata }) => byName.get(metadata.name)?.requested[key] ?? 0,
      cell: ({ metadata }) => {
        const entry = byName.get(metadata.name);
        if (!entry) return "–";
        return (
          <span class="meter">
            <Bar parts={[["busy", entry.requested[key]]]} total={entry.allocatable[key]} />
            {format(entry.requested[key])} / {format(entry.allocatable[key])}
          </span>
        );
      },
    }),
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
      grow: true,
      sort: (node) => TONES.indexOf(nodeStatus(node, findings).tone),
      cell: (node) => <Status health={nodeStatus(node, findings)} />,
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
