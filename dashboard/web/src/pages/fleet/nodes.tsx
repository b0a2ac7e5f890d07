// The table of nodes, with each agent's last failure and its restart.
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { kube, MERGE_PATCH } from "../../client/api.ts";
import { useCan } from "../../client/cluster.ts";
import { useParameter } from "../../client/router.ts";
import { sentence, visible } from "../../core/format.ts";
import { apiPath, KINDS, pagePath } from "../../core/resources.ts";
import { matcher } from "../../core/search.ts";
import { TONES, type Tone } from "../../core/tone.ts";
import type { FleetNode, FleetSite } from "../../protocol.ts";
import { Age, Button, Filter, Link, Prose, Section, Select, Status } from "../../ui/basics.tsx";
import { Confirm, Dialog } from "../../ui/dialog.tsx";
import { type Column, Table } from "../../ui/table.tsx";

type Row = FleetNode & { site: string };

const STATE_TONES: Record<FleetNode["state"], Tone> = {
  Current: "ok",
  Waiting: "idle",
  Downloading: "busy",
  Staged: "busy",
  Trial: "busy",
  Retrying: "warn",
  Crashed: "warn",
  OutOfDate: "warn",
  Newer: "idle",
  Failed: "bad",
};

function urgency({ state }: FleetNode): number {
  return TONES.indexOf(STATE_TONES[state]);
}

function connection({ online }: FleetNode): string {
  return online ? "Online" : "Offline";
}

const COLUMNS: Column<Row>[] = [
  {
    name: "Node",
    width: 120,
    grow: true,
    sort: ({ name }) => name,
    cell: (node) => (
      <Link to={pagePath(KINDS.Node, node)} row>
        {node.name}
      </Link>
    ),
  },
  { name: "Site", width: 130, minor: true, sort: ({ site }) => site, cell: ({ site }) => site },
  {
    name: "Status",
    width: 95,
    minor: true,
    sort: connection,
    cell: (node) => <Status health={{ tone: node.online ? "ok" : "idle", label: connection(node) }} />,
  },
  {
    name: "Last contact",
    width: 110,
    minor: true,
    sort: ({ lastContact = "" }) => lastContact,
    cell: ({ lastContact }) => <Age since={lastContact} />,
  },
  {
    name: "Images",
    width: 160,
    grow: true,
    minor: true,
    cell: ({ online, applications = [] }) => {
      const versions = applications.map(({ version, digests = {} }) =>
        version
          .split("+")
          .map((image) => (digests[image] && !image.includes("@") ? `${image}@${digests[image].slice(0, 19)}` : image))
          .join("+"),
      );
      const label = visible(versions.join("; "));
      const tone = applications.every(({ healthy }) => healthy) ? "ok" : "bad";
      return label && <Status health={{ tone: online ? tone : "idle", label }} />;
    },
  },
  {
    name: "Version",
    width: 140,
    sort: ({ version }) => version,
    cell: ({ version, wanted }) => visible(wanted && wanted !== version ? `${version} → ${wanted}` : version),
  },
  {
    name: "Update",
    width: 130,
    sort: urgency,
    cell: ({ state, unable }) => (
      <span title={unable && sentence(unable)}>
        <Status health={{ tone: STATE_TONES[state], label: state }} />
      </span>
    ),
  },
];

export function Nodes({ sites }: { sites: FleetSite[] }): JSX.Element {
  const [site, setSite] = useParameter("site");
  const [query, setQuery] = useParameter("q");
  const [failed, setFailed] = useState<Row>();
  const [restarted, setRestarted] = useState<string>();
  const mayPatch = useCan("patch", KINDS.Node);
  const toolbar = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (site) toolbar.current?.scrollIntoView({ block: "center" });
  }, [site]);
  const matches = matcher(query);
  const rows = sites
    .filter(({ name }) => !site || name === site)
    .flatMap(({ name, nodes }) => nodes.map((node): Row => ({ ...node, site: name })))
    .filter((node) => matches(`${node.name} ${node.site} ${node.version} ${node.state} ${connection(node)}`))
    .sort((a, b) => urgency(a) - urgency(b));
  const failure: Column<Row> = {
    name: "Last failure",
    width: 180,
    cell: (node) =>
      node.failure && (
        <Button icon="logs" onClick={() => setFailed(node)}>
          {node.failure.reason}
        </Button>
      ),
  };
  const restart: Column<Row> = {
    name: "Restart",
    width: 75,
    cell: ({ name, unable }) =>
      !unable && <Button icon="restart" look="quiet" label={`Restart the agent of ${name}`} onClick={() => setRestarted(name)} />,
  };
  const options = sites.filter(({ name }) => name).map(({ name }): [string, string] => [name, name]);
  return (
    <Section title="Nodes">
      <div class="tools" ref={toolbar}>
        <Filter label="Filter nodes" value={query} onChange={setQuery} />
        <Select label="Site" value={site} options={[["", "All Sites"], ...options]} onChange={setSite} />
      </div>
      <Table
        label="Nodes"
        columns={[...COLUMNS, failure, ...(mayPatch ? [restart] : [])]}
        rows={rows}
        rowKey={(node) => node.name}
      />
      {failed && <Failure node={failed} onClose={() => setFailed(undefined)} />}
      {restarted && <Restart name={restarted} onClose={() => setRestarted(undefined)} />}
    </Section>
  );
}

function Failure({ node: { name, failure }, onClose }: { node: FleetNode; onClose(): void }): JSX.Element {
  const title = `Version ${failure?.version} failed on ${name}`;
  return (
    <Dialog title={title} look="wide" onClose={onClose}>
      <form>
        <h2>{title}</h2>
        <div class="dialog-body">
          <p>
            <Prose text={sentence(failure?.message ?? "")} />
          </p>
          {failure?.log && <pre class="output">{failure.log.map(visible).join("\n")}</pre>}
        </div>
        <div class="tools">
          <Button onClick={onClose}>Close</Button>
        </div>
      </form>
    </Dialog>
  );
}

function Restart({ name, onClose }: { name: string; onClose(): void }): JSX.Element {
  const run = async (): Promise<string> => {
    const body = { metadata: { annotations: { "dhow.dev/agent-restart": new Date().toISOString() } } };
    await kube(apiPath(KINDS.Node, undefined, name), { ...MERGE_PATCH, body });
    return `Restart of ${name} requested`;
  };
  return (
    <Confirm title={`Restart the agent of ${name}`} verb="Restart" run={run} onClose={onClose}>
      <p>Its Pods restart with it. An offline node restarts when it returns.</p>
    </Confirm>
  );
}
