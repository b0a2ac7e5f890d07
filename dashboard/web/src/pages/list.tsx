// The list of any kind, with the columns of the server's table, and the index of all kinds.
import type { ComponentChildren, JSX } from "preact";
import { useMemo } from "preact/hooks";
import { clock, useCell } from "../client/cell.ts";
import { useCluster, usePoll } from "../client/cluster.ts";
import { useParameter } from "../client/router.ts";
import { useObjects, useTable } from "../client/watch.ts";
import { cellText, isRunningTime, sortKey } from "../core/cells.ts";
import { bytes, compare, number, visible } from "../core/format.ts";
import type { KubeObject } from "../core/kube.ts";
import {
  apiVersionOf,
  browsable,
  isKind,
  pagePath,
  pluralName,
  type Query,
  type Resource,
  withQuery,
} from "../core/resources.ts";
import { matcher } from "../core/search.ts";
import { statusTone } from "../core/tone.ts";
import { usageOf } from "../core/usage.ts";
import { type PodUsage, ROUTES, type Column as ServerColumn, type TableRow } from "../protocol.ts";
import { Age, Button, Empty, Filter, Link, Page, Pending, Status } from "../ui/basics.tsx";
import { millicores } from "../ui/charts.tsx";
import { type Column, Table } from "../ui/table.tsx";
import { UsageMeter } from "../ui/usage.tsx";

/** The rows whose text decides the width of a column. */
const MEASURED_ROWS = 200;

export function List({ resource }: { resource: Resource }): JSX.Element {
  return (
    <Page title={pluralName(resource)} fill>
      <ObjectTable resource={resource} namespace={useCluster().namespace} />
    </Page>
  );
}

export function ObjectTable({
  resource,
  namespace,
  query,
}: {
  resource: Resource;
  namespace?: string;
  query?: Query;
}): JSX.Element {
  const { items, columns = [], synced, error } = useTable(resource, namespace, query);
  const [filter, setFilter] = useParameter("q");
  const [wide, setWide] = useParameter("wide");
  const pods = isKind(resource, "Pod");
  // The usage is requested afterwards, so that it does not delay the rows.
  const usage = usePoll<PodUsage>(pods && synced ? withQuery(ROUTES.usage, { namespace }) : undefined, 5000).value;
  // The rows of a table have no annotations.
  const isClaim = isKind(resource, "PersistentVolumeClaim");
  const claims = useObjects(isClaim ? resource : undefined, namespace, query).items;
  // A narrow screen has room for the name and the status. "All columns" adds the others.
  const compact = !wide && columns.some(({ priority }) => priority) && columns.some((column) => column.name === "Status");
  const rows = useMemo(() => {
    const matches = matcher(filter);
    const labels = ({ metadata }: TableRow): string[] => Object.entries(metadata.labels ?? {}).map((pair) => pair.join("="));
    const texts = (row: TableRow): string[] => columns.map((_, index) => cellText(columns, row, index, clock.value));
    return items
      .filter((row) => !filter || matches([row.metadata.namespace, ...texts(row), ...labels(row)].join(" ")))
      .sort(({ metadata: a }, { metadata: b }) => compare(a.namespace ?? "", b.namespace ?? "") || compare(a.name, b.name));
  }, [items, filter]);
  const name = pluralName(resource);
  const shown: Column<TableRow>[] = [
    {
      name: "Name",
      width: Math.min(
        compact ? 160 : 260,
        widthOf("Name", items, ({ metadata }) => metadata.name),
      ),
      grow: true,
      sort: ({ metadata }) => metadata.name,
      cell: ({ metadata }) => (
        <Link to={pagePath(resource, metadata)} row>
          {visible(metadata.name)}
        </Link>
      ),
    },
    ...(resource.namespaced && !namespace
      ? [{ name: "Namespace", width: widthOf("Namespace", items, namespaceOf), sort: namespaceOf, cell: namespaceOf }]
      : []),
    ...columns.flatMap((column, index) =>
      column.name === "Name" || (isClaim && column.name === "Used") || (column.priority && !wide)
        ? []
        : serverColumn(columns, index, items),
    ),
  ];
  if (pods)
    shown.splice(
      shown.findIndex((column) => column.name === "Age"),
      0,
      ...usageColumns(usage),
    );
  if (isClaim) shown.splice(shown.findIndex((column) => column.name === "Status") + 1, 0, claimColumn(claims));
  for (const column of shown.slice(1)) column.minor = compact && column.name !== "Status";
  return (
    <>
      <div class="tools toolbar">
        <Filter label="Filter by name, value or label" value={filter} onChange={setFilter} />
        {columns.some(({ priority }) => priority) && (
          <Button pressed={!!wide} onClick={() => setWide(wide ? "" : "1")}>
            All columns
          </Button>
        )}
        <span class="muted spacer">{synced ? `${number(rows.length)} of ${number(items.length)}` : !error && "Loading…"}</span>
      </div>
      {rows.length > 0 ? (
        <Table label={name} columns={shown} rows={rows} rowKey={({ metadata }) => metadata.uid} />
      ) : synced ? (
        <Empty
          icon="search"
          title={filter ? `No ${name} match` : `No ${name}${namespace && resource.namespaced ? ` in ${namespace}` : ""}`}
        />
      ) : (
        <Pending error={error} />
      )}
    </>
  );
}

function namespaceOf({ metadata }: TableRow): string {
  return metadata.namespace ?? "";
}

function widthOf(title: string, rows: TableRow[], text: (row: TableRow) => string): number {
  const longest = Math.max(title.length + 1, ...rows.slice(0, MEASURED_ROWS).map((row) => text(row).length));
  return Math.min(360, 32 + Math.ceil(longest / 2) * 15);
}

function usageColumns(usage: PodUsage | undefined): Column<TableRow>[] {
  return Object.entries({ CPU: millicores, Memory: bytes }).map(([name, format], index) => {
    const amount = (row: TableRow): number | undefined => usage?.[namespaceOf(row)]?.[row.metadata.name]?.[index];
    const cell = (row: TableRow): ComponentChildren => {
      const value = amount(row);
      return typeof value === "number" ? format(value) : <span class="muted">–</span>;
    };
    return { name, width: 96, numeric: true, sort: (row) => amount(row) ?? -1, cell };
  });
}

function claimColumn(claims: KubeObject[]): Column<TableRow> {
  const usages = new Map(claims.map((claim) => [claim.metadata.uid, usageOf(claim)]));
  const sort = ({ metadata }: TableRow): number => {
    const usage = usages.get(metadata.uid);
    return usage?.capacity ? usage.bytes / usage.capacity : -1;
  };
  return { name: "Used", width: 230, sort, cell: ({ metadata }) => <UsageMeter usage={usages.get(metadata.uid)} /> };
}

export function RunningTime({ columns, row, index }: { columns: ServerColumn[]; row: TableRow; index: number }): JSX.Element {
  return <time>{cellText(columns, row, index, useCell(clock))}</time>;
}

function serverColumn(columns: ServerColumn[], index: number, rows: TableRow[]): Column<TableRow> {
  const name = columns[index]?.name ?? "";
  if (name === "Age") {
    const created = ({ metadata }: TableRow): number => Date.parse(metadata.creationTimestamp ?? "");
    return { name, width: 70, numeric: true, sort: (row) => -created(row), cell: (row) => <Age since={created(row)} /> };
  }
  const text = (row: TableRow): string => cellText(columns, row, index, clock.value);
  const cell = (row: TableRow): ComponentChildren => {
    if (isRunningTime(columns, row, index)) return <RunningTime columns={columns} row={row} index={index} />;
    const label = text(row);
    const tone = name === "Status" || name === "Phase" ? statusTone(label) : undefined;
    if (tone) return <Status health={{ tone, label }} />;
    return label === "<none>" ? <span class="muted">–</span> : label;
  };
  let key: ReturnType<typeof sortKey> | undefined;
  const sort = (row: TableRow): string | number => {
    key ??= sortKey(rows.map(text));
    return key(text(row));
  };
  return { name, width: widthOf(name, rows, text) + (name === "Status" ? 16 : 0), sort, cell };
}

const KIND_COLUMNS: Column<Resource>[] = [
  {
    name: "Kind",
    width: 240,
    grow: true,
    sort: (resource) => resource.kind,
    cell: (resource) => (
      <Link to={pagePath(resource)} row>
        {pluralName(resource)}
      </Link>
    ),
  },
  { name: "API version", width: 300, minor: true, sort: apiVersionOf, cell: apiVersionOf },
  { name: "Short names", width: 140, minor: true, cell: (resource) => resource.shortNames?.join(", ") },
  { name: "Scope", width: 110, cell: (resource) => (resource.namespaced ? "Namespace" : "Cluster") },
];

export function Kinds(): JSX.Element {
  const { resources } = useCluster();
  const [query, setQuery] = useParameter("q");
  const matches = matcher(query);
  const rows = browsable(resources)
    .filter((resource) => matches([resource.kind, resource.plural, resource.group, resource.shortNames].join(" ")))
    .sort((a, b) => compare(a.plural, b.plural));
  return (
    <Page title="All kinds" fill>
      <div class="tools toolbar">
        <Filter label="Filter kinds" value={query} onChange={setQuery} />
      </div>
      {rows.length > 0 ? (
        <Table label="Kinds" columns={KIND_COLUMNS} rows={rows} rowKey={(resource) => pagePath(resource)} />
      ) : resources.length > 0 ? (
        <Empty icon="search" title="No kinds match" />
      ) : (
        <Pending />
      )}
    </Page>
  );
}
