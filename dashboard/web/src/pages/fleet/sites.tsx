// The table of Sites. A Site's name filters the table of nodes.
import type { JSX } from "preact";
import { number, visible } from "../../core/format.ts";
import { withQuery } from "../../core/resources.ts";
import type { FleetSite } from "../../protocol.ts";
import { Age, Link, Section, Status } from "../../ui/basics.tsx";
import { type Column, Table } from "../../ui/table.tsx";

const COLUMNS: Column<FleetSite>[] = [
  {
    name: "Site",
    width: 160,
    sort: ({ name }) => name,
    cell: ({ name }) => (name ? <Link to={withQuery("/fleet", { site: name })}>{name}</Link> : "No Site"),
  },
  {
    name: "Online",
    width: 110,
    sort: ({ online, nodes }) => online - nodes.length,
    cell: ({ online, nodes }) => (
      <Status health={{ tone: online < nodes.length ? "warn" : "ok", label: `${number(online)}/${number(nodes.length)}` }} />
    ),
  },
  {
    name: "Versions",
    width: 170,
    cell: ({ versions }) =>
      Object.entries(versions)
        .map(([version, nodes]) => `${visible(version)} (${nodes})`)
        .join(", "),
  },
  {
    name: "Last contact",
    width: 110,
    minor: true,
    sort: ({ lastContact = "" }) => lastContact,
    cell: ({ lastContact }) => <Age since={lastContact} />,
  },
  { name: "Update window", width: 260, extra: true, cell: (site) => site.window ?? "Any time" },
  { name: "Rollouts", width: 200, grow: true, minor: true, cell: ({ rollouts }) => rollouts.join(", ") },
];

export function Sites({ sites }: { sites: FleetSite[] }): JSX.Element {
  const columns = COLUMNS.filter(({ name }) => name !== "Update window" || sites.some((site) => site.window));
  return (
    <Section title="Sites">
      <Table label="Sites" columns={columns} rows={sites} rowKey={(site) => site.name} />
    </Section>
  );
}
