// The tree from workloads to Pods.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { useCan, useCluster, useFindings } from "../client/cluster.ts";
import { useParameter } from "../client/router.ts";
import { useTree } from "../client/watch.ts";
import { number, shortImage } from "../core/format.ts";
import { templateOf } from "../core/kube.ts";
import { KINDS, pagePath, WORKLOAD_KINDS } from "../core/resources.ts";
import { replicasOf } from "../core/rollout.ts";
import { matcher } from "../core/search.ts";
import { type Branch, flatten, type TreeRow } from "../core/tree.ts";
import { Age, Bar, Button, Empty, Filter, Link, Page, Pending, Select, Status } from "../ui/basics.tsx";
import { Icon } from "../ui/icon.tsx";
import { Gaps } from "../ui/problem.tsx";
import { type Column, Table } from "../ui/table.tsx";

export function Workloads(): JSX.Element {
  const { namespace } = useCluster();
  const diagnosis = useFindings(namespace);
  const { roots, synced, error } = useTree(namespace, diagnosis.findings);
  const [query, setQuery] = useParameter("q");
  const [kind, setKind] = useParameter("kind");
  const [unhealthy, setUnhealthy] = useParameter("unhealthy");
  const matches = matcher(query);
  const shown = roots.filter(
    (root) =>
      (!kind || root.kind === kind) &&
      (!unhealthy || root.health.tone === "bad" || root.health.tone === "warn") &&
      (!query || matches(`${root.namespace}/${root.name} ${root.health.label} ${images(root)}`)),
  );
  const kinds = [...WORKLOAD_KINDS, "Pod"].map((name): [string, string] => [name, `${name}s`]);
  return (
    <Page title="Workloads" fill>
      <div class="tools toolbar">
        <Filter label="Filter workloads" value={query} onChange={setQuery} />
        <Select label="Kind" value={kind} options={[["", "All kinds"], ...kinds]} onChange={setKind} />
        <Button pressed={!!unhealthy} onClick={() => setUnhealthy(unhealthy ? "" : "1")}>
          Unhealthy only
        </Button>
        <span class="muted spacer">{synced && `${number(shown.length)} of ${number(roots.length)}`}</span>
      </div>
      {!error && <Gaps {...diagnosis} />}
      {!synced || error ? (
        <Pending error={error} />
      ) : roots.length === 0 ? (
        <NoWorkloads />
      ) : shown.length === 0 ? (
        <Empty icon="search" title="No workloads match" />
      ) : (
        <TreeTable label="Workloads" branches={shown} namespaces={!namespace} />
      )}
    </Page>
  );
}

export function NoWorkloads(): JSX.Element {
  const { namespace, info } = useCluster();
  const mayDeploy = useCan("create", KINDS.Deployment, { namespace: namespace || info.namespace });
  return (
    <div class="card">
      <Empty icon="workloads" title={namespace ? `Nothing runs in ${namespace}` : "Nothing runs here yet"}>
        {mayDeploy && (
          <>
            <p>
              Drop a <code>.wasm</code> file on this page, or run <code>dhow dev</code> in a project.
            </p>
            <Link to="/deploy" look="button primary">
              Deploy a program
            </Link>
          </>
        )}
      </Empty>
    </div>
  );
}

function images({ workload }: Branch): string {
  return (
    (workload &&
      templateOf(workload)
        ?.spec.containers.map(({ image = "" }) => shortImage(image))
        .join(", ")) ??
    ""
  );
}

function Ready({ branch: { kind, workload, pods, health } }: { branch: Branch }): JSX.Element {
  if (kind === "CronJob") return <code>{workload?.spec.schedule}</code>;
  const { ready, desired } = workload
    ? replicasOf(kind, workload)
    : { ready: pods[0]?.ready ?? 0, desired: pods[0]?.containers ?? 0 };
  return (
    <span class="meter">
      <Bar parts={[[health.tone === "idle" ? "idle" : "ok", ready]]} total={desired} />
      {ready}/{desired}
    </span>
  );
}

/** `open` expands the first level. Lower levels always start expanded. */
export function TreeTable({
  label,
  branches,
  namespaces,
  open,
}: {
  label: string;
  branches: Branch[];
  namespaces?: boolean;
  open?: boolean;
}): JSX.Element {
  const [toggled, setToggled] = useState<Record<string, boolean>>({});
  const expanded = (branch: Branch, depth: number): boolean => toggled[branch.uid] ?? (depth > 0 || !!open);
  const name = ({ branch, depth }: TreeRow): JSX.Element => {
    const isOpen = expanded(branch, depth);
    const set = (value: boolean): void => setToggled({ ...toggled, [branch.uid]: value });
    const onKeyDown = ({ key }: KeyboardEvent): void => {
      if (key === "ArrowRight" || key === "ArrowLeft") set(key === "ArrowRight");
    };
    return (
      // biome-ignore lint/a11y/noStaticElementInteractions: The keys come from the link and the button inside.
      <span class="branch" style={{ "--depth": depth }} onKeyDown={onKeyDown}>
        {branch.children.length > 0 ? (
          <button
            type="button"
            aria-expanded={isOpen}
            aria-label={`${isOpen ? "Collapse" : "Expand"} ${branch.name}`}
            onClick={() => set(!isOpen)}
          >
            <Icon name="chevron" />
          </button>
        ) : (
          <i />
        )}
        <Link to={pagePath(KINDS[branch.kind], branch)} row look={depth > 0 ? "tail" : undefined}>
          <bdi title={branch.name}>{branch.name}</bdi>
        </Link>
      </span>
    );
  };
  const columns: Column<TreeRow>[] = [
    { name: "Name", width: 190, grow: true, cell: name },
    ...(namespaces
      ? [{ name: "Namespace", width: 110, minor: true, cell: ({ branch, depth }: TreeRow) => depth === 0 && branch.namespace }]
      : []),
    { name: "Kind", width: 110, minor: true, cell: ({ branch }) => <span class="muted">{branch.kind}</span> },
    { name: "Status", width: 160, grow: true, cell: ({ branch }) => <Status health={branch.health} /> },
    { name: "Ready", width: 130, minor: true, cell: ({ branch }) => <Ready branch={branch} /> },
    {
      name: "Restarts",
      width: 80,
      numeric: true,
      minor: true,
      cell: ({ branch }) => branch.pods.reduce((sum, pod) => sum + pod.restarts, 0),
    },
    {
      name: "Image or node",
      width: 190,
      extra: true,
      cell: ({ branch }) => (branch.workload ? images(branch) : branch.pods[0]?.node),
    },
    { name: "Age", width: 60, numeric: true, minor: true, cell: ({ branch }) => <Age since={branch.created} /> },
  ];
  return <Table label={label} columns={columns} rows={flatten(branches, expanded)} rowKey={({ branch }) => branch.uid} />;
}
