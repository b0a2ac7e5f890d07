// The table of Sites. A Site's name shows its problems, and filters the table of nodes.
import type { JSX } from "preact";
import { useCluster, useFindings } from "../../client/cluster.ts";
import { useParameter } from "../../client/router.ts";
import { siteStatus } from "../../core/findings.ts";
import { number, visible } from "../../core/format.ts";
import { withQuery } from "../../core/resources.ts";
import { TONES } from "../../core/tone.ts";
import type { FleetSite } from "../../protocol.ts";
import { Age, Link, Section, Status } from "../../ui/basics.tsx";
import { Gaps, ProblemList } from "../../ui/problem.tsx";
import { type Column, Table } from "../../ui/table.tsx";

function counted(versions: Record<string, number>): string {
  return Object.entries(versions)
    .map(([version, nodes]) => `${visible(version)} (${nodes})`)
    .join(", ");
}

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
      <Status health={{ tone: online < nodes.length ? "idle" : "ok", label: `${number(online)}/${number(nodes.length)}` }} />
    ),
  },
  { name: "Images", width: 200, grow: true, cell: ({ applications }) => Object.values(applications).map(counted).join("; ") },
  { name: "Agents", width: 150, minor: true, cell: ({ versions }) => counted(versions) },
  {
    name: "Last contact",
    width: 110,
    minor: true,
    sort: ({ lastContact = "" }) => lastContact,
    cell: ({ lastContact }) => <Age since={lastContact} />,
  },
  { name: "Update window", width: 260, extra: true, cell: (site) => (site.held ? "Held" : (site.window ?? "Any time")) },
  { name: "Rollouts", width: 200, grow: true, minor: true, cell: ({ rollouts }) => rollouts.join(", ") },
];

export function Sites({ sites }: { sites: FleetSite[] }): JSX.Element {
  const diagnosis = useFindings(useCluster().namespace);
  const { findings } = diagnosis;
  const [selected] = useParameter("site");
  const columns = COLUMNS.filter(({ name }) => name !== "Update window" || sites.some((site) => site.window || site.held));
  columns.splice(1, 0, {
    name: "Applications",
    width: 220,
    grow: true,
    sort: ({ name }) => TONES.indexOf(name ? siteStatus(name, findings).tone : "idle"),
    // A problem does not say whether it concerns nodes without a Site.
    cell: ({ name }) => (name ? <Status health={siteStatus(name, findings)} /> : <span class="muted">–</span>),
  });
  return (
    <>
      <Section title="Sites">
        <Gaps {...diagnosis} />
        <Table label="Sites" columns={columns} rows={sites} rowKey={(site) => site.name} />
      </Section>
      <ProblemList problems={findings.ofSite(selected)} />
    </>
  );
}
