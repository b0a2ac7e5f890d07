// The page of one object of any kind.
import type { JSX } from "preact";
import { useRef } from "preact/hooks";
import { useCan, useFindings } from "../../client/cluster.ts";
import { scoped, useParameter } from "../../client/router.ts";
import { useObject, usePods, useTree } from "../../client/watch.ts";
import { nodeStatus } from "../../core/findings.ts";
import { visible } from "../../core/format.ts";
import { type KubeObject, type Node, type Pod, selectorText, templateOf, type Workload } from "../../core/kube.ts";
import {
  apiPath,
  isKind,
  KINDS,
  nameSelector,
  pagePath,
  pluralName,
  type Resource,
  WORKLOAD_KINDS,
} from "../../core/resources.ts";
import type { Health } from "../../core/tone.ts";
import { type Branch, findBranch, podStatus } from "../../core/tree.ts";
import { Empty, Link, Page, Pending, Section, Status } from "../../ui/basics.tsx";
import { Charts } from "../../ui/charts.tsx";
import { EventList } from "../events.tsx";
import { ObjectTable } from "../list.tsx";
import { Actions } from "./actions.tsx";
import { ObjectLogs, searchPath } from "./logs.tsx";
import { Programs } from "./program.tsx";
import { SchedulingTab } from "./scheduling.tsx";
import { Shell, WorkloadShell } from "./shell.tsx";
import { PodSummary, Summary } from "./summary.tsx";
import { WorkloadSummary } from "./workload.tsx";
import { unsaved, Yaml } from "./yaml.tsx";

export interface Subject<T extends KubeObject = KubeObject> {
  resource: Resource;
  object: T;
}

interface Tab {
  name: string;
  /** Makes the tab as high as the window, with its own scroll bar. */
  fill?: boolean;
  content: JSX.Element;
}

export function ObjectPage({ resource, namespace, name }: { resource: Resource; namespace?: string; name: string }): JSX.Element {
  const { object, synced, error } = useObject(resource, namespace, name);
  if (!object) {
    const edit = synced && unsaved.get(apiPath(resource, namespace, name));
    return (
      <Page title={visible(name)}>
        {synced ? (
          <Empty icon="search" title={`This ${resource.kind} does not exist`}>
            <p>It may have been deleted. It appears here if it is created again.</p>
            <div class="tools">
              <Link to={pagePath(resource)} look="button">
                All {pluralName(resource)}
              </Link>
              {isKind(resource, "Pod", ...WORKLOAD_KINDS) && (
                <Link to={searchPath({ name, namespace })} look="button">
                  Search its logs
                </Link>
              )}
            </div>
          </Empty>
        ) : (
          <Pending error={error} />
        )}
        {edit && (
          <Section title="Your unsaved changes">
            <pre class="output">{visible(edit.text)}</pre>
          </Section>
        )}
      </Page>
    );
  }
  if (isKind(resource, "Pod")) return <PodPage resource={resource} object={object as Pod} />;
  if (isKind(resource, ...WORKLOAD_KINDS)) return <WorkloadPage resource={resource} object={object as Workload} />;
  if (isKind(resource, "Node")) return <NodePage resource={resource} object={object as Node} />;
  return (
    <Frame
      resource={resource}
      object={object}
      tabs={[{ name: "Summary", content: <Summary resource={resource} object={object} /> }]}
    />
  );
}

function NodePage({ resource, object: node }: Subject<Node>): JSX.Element {
  const { name } = node.metadata;
  const { findings } = useFindings();
  const tabs = [
    { name: "Summary", content: <Summary resource={resource} object={node} /> },
    {
      name: "Pods",
      fill: true,
      content: <ObjectTable resource={KINDS.Pod} query={{ fieldSelector: `spec.nodeName=${name}` }} />,
    },
    { name: "Metrics", content: <Charts query={{ node: name }} /> },
  ];
  return <Frame resource={resource} object={node} tabs={tabs} health={nodeStatus(node, findings)} />;
}

function PodPage({ resource, object: pod }: Subject<Pod>): JSX.Element {
  const { namespace = "", name } = pod.metadata;
  const { findings } = useFindings(namespace);
  const [row] = usePods(namespace, { fieldSelector: nameSelector(name) }).items;
  const logs = useCan("get", resource, { namespace, name, subresource: "log" });
  const shell = useCan("create", resource, { namespace, name, subresource: "exec" });
  const tabs = [
    { name: "Summary", content: <PodSummary pod={pod} /> },
    logs !== false && {
      name: "Logs",
      fill: true,
      content: <ObjectLogs metadata={pod.metadata} spec={pod.spec} source={{ pod: name }} />,
    },
    shell && { name: "Shell", fill: true, content: <Shell pod={pod} /> },
    { name: "Program", content: <Programs namespace={namespace} pod={name} /> },
    { name: "Scheduling", content: <SchedulingTab pod={pod} /> },
    { name: "Metrics", content: <Charts query={{ namespace, pod: name }} /> },
  ];
  return <Frame resource={resource} object={pod} tabs={tabs} health={row && podStatus(row, findings)} />;
}

function WorkloadPage({ resource, object: workload }: Subject<Workload>): JSX.Element {
  const { namespace = "", name, uid = "" } = workload.metadata;
  const { findings } = useFindings(namespace);
  const tree = useTree(namespace, findings, { labelSelector: selectorText(workload.spec.selector) });
  const branch = findBranch(tree.roots, uid);
  const logs = useCan("get", KINDS.Pod, { namespace, subresource: "log" });
  const shell = useCan("create", KINDS.Pod, { namespace, subresource: "exec" });
  const spec = templateOf(workload)?.spec;
  const selector = selectorOf(workload, branch);
  const pod = branch?.pods.find(({ health }) => health === "failing") ?? branch?.pods[0];
  const noPods = tree.pods.synced ? <Empty icon="pod" title="There are no Pods" /> : <Pending error={tree.pods.error} />;
  const family = new Set([
    uid,
    ...(branch?.children ?? []).map((child) => child.uid),
    ...(branch?.pods ?? []).map((child) => child.uid),
  ]);
  const tabs = [
    { name: "Summary", content: <WorkloadSummary resource={resource} object={workload} branch={branch} empty={noPods} /> },
    logs !== false && {
      name: "Logs",
      fill: true,
      content: spec && selector ? <ObjectLogs metadata={workload.metadata} spec={spec} source={{ selector }} /> : noPods,
    },
    shell && { name: "Shell", fill: true, content: branch?.pods.length ? <WorkloadShell pods={branch.pods} /> : noPods },
    { name: "Program", content: pod ? <Programs namespace={namespace} pod={pod.name} /> : noPods },
    { name: "Metrics", content: <Charts query={{ namespace, workload: pod?.workload ?? name }} /> },
  ];
  // Each Pod has several normal events, which would make this list large and hard to read.
  const events = (
    <EventList
      namespace={namespace}
      fieldSelector="involvedObject.kind!=Pod"
      also="involvedObject.kind=Pod,type=Warning"
      keep={({ involvedObject }) => family.has(involvedObject.uid ?? "")}
      objects
    />
  );
  return <Frame resource={resource} object={workload} tabs={tabs} health={branch?.health} events={events} />;
}

/** Returns the selector of a workload's Pods. A CronJob has none, so its Jobs are named instead. */
function selectorOf(workload: Workload, branch: Branch | undefined): string {
  const jobs = branch?.children.map(({ name }) => name).sort() ?? [];
  return selectorText(workload.spec.selector) || (jobs.length > 0 ? `job-name in (${jobs.join(",")})` : "");
}

interface FrameProps extends Subject {
  tabs: (Tab | false | undefined)[];
  health?: Health;
  events?: JSX.Element;
}

function Frame({ resource, object, tabs, health, events }: FrameProps): JSX.Element {
  const { metadata } = object;
  const [selected] = useParameter("tab");
  // Events name a node by its name, not by its UID.
  const fieldSelector = isKind(resource, "Node")
    ? `involvedObject.kind=Node,involvedObject.name=${metadata.name}`
    : `involvedObject.uid=${metadata.uid}`;
  const all: Tab[] = [
    ...tabs.flatMap((tab) => tab || []),
    { name: "Events", content: events ?? <EventList namespace={metadata.namespace} fieldSelector={fieldSelector} /> },
    { name: "YAML", fill: true, content: <Yaml resource={resource} object={object} /> },
  ];
  const current = all.find(({ name }) => name.toLowerCase() === selected) ?? all[0];
  // Once opened, a shell stays connected behind the other tabs.
  const shell = all.find(({ name }) => name === "Shell");
  const opened = useRef(false);
  opened.current ||= current === shell;
  const heading = (
    <div>
      <p class="crumbs">
        <Link to={pagePath(resource)}>{pluralName(resource)}</Link>
        {metadata.namespace && (
          <>
            {" "}
            / <Link to={`/workloads?ns=${metadata.namespace}`}>{metadata.namespace}</Link>
          </>
        )}
      </p>
      <div class="title">
        <h1>{visible(metadata.name)}</h1>
        {health && <Status health={health} />}
      </div>
    </div>
  );
  return (
    <Page
      title={visible(metadata.name)}
      heading={heading}
      tools={<Actions resource={resource} object={object} />}
      fill={current?.fill}
    >
      <nav class="tabs" aria-label="Views of this object">
        {all.map((tab, index) => (
          <a
            key={tab.name}
            href={scoped(pagePath(resource, metadata, index > 0 ? tab.name.toLowerCase() : undefined))}
            aria-current={tab === current ? "page" : undefined}
          >
            {tab.name}
          </a>
        ))}
      </nav>
      {current !== shell && current?.content}
      {opened.current && (
        <div key="shell" class="kept" hidden={current !== shell}>
          {shell?.content}
        </div>
      )}
    </Page>
  );
}
