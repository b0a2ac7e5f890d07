// The summaries of Pods and of all kinds that are not workloads.
import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { kube } from "../../client/api.ts";
import { useFindings } from "../../client/cluster.ts";
import { useLoad } from "../../client/load.ts";
import { usePods, useTable } from "../../client/watch.ts";
import { cellText, isRunningTime } from "../../core/cells.ts";
import { containerSheets } from "../../core/container.ts";
import { bytes, cores, quantity, shortImage, visible } from "../../core/format.ts";
import {
  type Container,
  type ContainerStatus,
  containerStatuses,
  type KubeObject,
  type Labels,
  type Node,
  type Pod,
  type Service,
  selectorText,
} from "../../core/kube.ts";
import { type DataObject, decodeText, tidy } from "../../core/manifest.ts";
import { apiPath, isKind, KINDS, nameSelector, pagePath } from "../../core/resources.ts";
import { ruleSheets } from "../../core/rules.ts";
import { type Health, statusTone } from "../../core/tone.ts";
import { buildTree } from "../../core/tree.ts";
import { usageOf } from "../../core/usage.ts";
import { Age, Button, chips, Facts, Link, Notice, Pending, Reference, Section, Status } from "../../ui/basics.tsx";
import { ObjectProblems } from "../../ui/problem.tsx";
import { SheetTable } from "../../ui/sheet.tsx";
import { usageEntries } from "../../ui/usage.tsx";
import { RunningTime } from "../list.tsx";
import { TreeTable } from "../workloads.tsx";
import { ClaimCopies, Copies } from "./copies.tsx";
import type { Subject } from "./page.tsx";

/** The characters of a ConfigMap's or Secret's value that the summary shows. The YAML tab has all. */
const VALUE_CHARACTERS_MAX = 4000;

type Entries = [string, ComponentChildren][];

export function Summary({ resource, object }: Subject): JSX.Element {
  const { namespace, name } = object.metadata;
  // The server's table knows the important fields of every kind, including custom ones.
  const { items, columns = [] } = useTable(resource, namespace, { fieldSelector: nameSelector(name) });
  const [row] = items;
  const printed = columns.flatMap((column, index): Entries => {
    if (!row) return [];
    if (isRunningTime(columns, row, index))
      return [[column.name, <RunningTime key={index} columns={columns} row={row} index={index} />]];
    const value = cellText(columns, row, index, row.received);
    return column.name === "Name" || column.name === "Age" || /^<(none|unset)>$/.test(value) ? [] : [[column.name, value]];
  });
  const claim = isKind(resource, "PersistentVolumeClaim");
  const own = isKind(resource, "Node") ? nodeEntries(object as Node) : claim ? usageEntries(usageOf(object)) : [];
  const entries = [...printed.filter(([title]) => !own.some(([other]) => other === title)), ...own];
  const selector = isKind(resource, "Service") && selectorText({ matchLabels: (object as Service).spec.selector });
  return (
    <>
      <ObjectProblems resource={resource} metadata={object.metadata} />
      {ruleSheets(resource, object).map((sheet) => (
        <Section key={sheet.title} title={sheet.title}>
          <div class="card panel">
            <SheetTable sheet={sheet} />
          </div>
        </Section>
      ))}
      <Details object={object} entries={entries} />
      {isKind(resource, "Secret", "ConfigMap") && <Data resource={resource} object={object} />}
      {claim && <ClaimCopies claim={object} />}
      {isKind(resource, "PersistentVolume") && <Copies volume={object} />}
      {selector && <SelectedPods namespace={namespace} selector={selector} />}
      <Conditions object={object} />
    </>
  );
}

function nodeEntries({ spec, status }: Node): Entries {
  const { cpu, memory, pods } = status?.allocatable ?? {};
  return [
    ["Allocatable", status?.allocatable && `${cores(quantity(cpu))}, ${bytes(quantity(memory))}, ${pods} Pods`],
    ["Taints", spec?.taints?.map(({ key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`).join(", ")],
  ];
}

export function Details({ object: { metadata }, entries }: { object: KubeObject; entries: Entries }): JSX.Element {
  const owners = metadata.ownerReferences?.map((owner) => (
    <p key={owner.uid}>
      <Reference {...owner} namespace={metadata.namespace} />
    </p>
  ));
  const waiting = metadata.deletionTimestamp && metadata.finalizers?.join(", ");
  return (
    <Section title="Details">
      <Notice tone="warn" text={waiting && `The object is being deleted, and waits for these finalizers: ${waiting}`} />
      <div class="card panel">
        <Facts
          entries={[
            ...entries,
            [
              "Created",
              <>
                <Age since={metadata.creationTimestamp} /> ago
              </>,
            ],
            ["Owner", owners],
          ]}
        />
        <Facts
          entries={[
            ["Labels", chips(metadata.labels)],
            ["Annotations", chips(tidy(metadata).annotations)],
          ]}
        />
      </div>
    </Section>
  );
}

export function Conditions({ object }: { object: KubeObject }): JSX.Element | null {
  // A custom resource may use the field for something else.
  const conditions = Array.isArray(object.status?.conditions)
    ? object.status.conditions.filter((entry) => typeof entry?.type === "string")
    : [];
  if (conditions.length === 0) return null;
  return (
    <Section title="Conditions">
      <ul class="card events">
        {conditions.map(({ type, status, reason, message, lastTransitionTime }) => (
          <li key={type}>
            <span>
              {visible(String(type))}: <b>{visible(String(status))}</b>
            </span>
            <p class="muted">{visible([reason, message].filter(Boolean).join(": "))}</p>
            <span class="muted">
              <Age since={lastTransitionTime} />
            </span>
          </li>
        ))}
      </ul>
    </Section>
  );
}

function Data({ resource, object }: Subject<DataObject>): JSX.Element {
  const { namespace, name, resourceVersion } = object.metadata;
  const secret = isKind(resource, "Secret");
  const [revealing, setRevealing] = useState(false);
  const revealed = useLoad(revealing ? resourceVersion : undefined, () => kube<DataObject>(apiPath(resource, namespace, name)));
  const text = (key: string): string => {
    if (!secret) return object.data?.[key] ?? "(binary data)";
    return revealed.value ? (decodeText(revealed.value.data?.[key] ?? "") ?? "(binary data)") : "••••••••";
  };
  const keys = Object.keys({ ...object.data, ...object.binaryData });
  const reveal = secret && keys.length > 0 && (
    <Button icon="eye" onClick={() => setRevealing(!revealing)}>
      {revealing ? "Hide values" : "Reveal values"}
    </Button>
  );
  return (
    <Section title="Data" aside={reveal}>
      <Notice tone="bad" text={revealed.error?.message} />
      <div class="card panel">
        {keys.length === 0 && <p class="muted">There are no keys.</p>}
        {keys.map((key) => (
          <div key={key}>
            <h3>{key}</h3>
            <pre class="output">
              {visible(text(key).slice(0, VALUE_CHARACTERS_MAX))}
              {text(key).length > VALUE_CHARACTERS_MAX && "…"}
            </pre>
          </div>
        ))}
      </div>
    </Section>
  );
}

function SelectedPods({ namespace, selector }: { namespace?: string; selector: string }): JSX.Element {
  const { items, synced, error } = usePods(namespace, { labelSelector: selector });
  const { findings } = useFindings(namespace);
  return (
    <Section title="Pods">
      {items.length > 0 ? (
        <TreeTable label="Pods" branches={buildTree([], items, findings)} />
      ) : synced ? (
        <Notice tone="idle" text={`No Pod has the labels \`${selector}\`.`} />
      ) : (
        <Pending error={error} />
      )}
    </Section>
  );
}

export function PodSummary({ pod }: { pod: Pod }): JSX.Element {
  const { spec, status } = pod;
  const statuses = containerStatuses(pod);
  return (
    <>
      <ObjectProblems resource={KINDS.Pod} metadata={pod.metadata} />
      <Section title="Containers">
        {[...(spec.initContainers ?? []), ...spec.containers].map((container) => (
          <ContainerCard
            key={container.name}
            pod={pod}
            container={container}
            status={statuses.find(({ name }) => name === container.name)}
          />
        ))}
      </Section>
      <Details
        object={pod}
        entries={[
          ["Node", spec.nodeName && <Link to={pagePath(KINDS.Node, { name: spec.nodeName })}>{spec.nodeName}</Link>],
          ["Address", status?.podIP],
          ["Service account", spec.serviceAccountName],
          ["QoS class", status?.qosClass],
        ]}
      />
      <Conditions object={pod} />
    </>
  );
}

function containerHealth(status: ContainerStatus | undefined): Health {
  if (status?.state?.running) return status.ready ? { tone: "ok", label: "Running" } : { tone: "warn", label: "Not ready" };
  const label = status?.state?.waiting?.reason ?? status?.state?.terminated?.reason ?? "Not started";
  return { tone: statusTone(label) ?? "idle", label };
}

function ContainerCard({ pod, container, status }: { pod: Pod; container: Container; status?: ContainerStatus }): JSX.Element {
  const amounts = (labels: Labels = {}): string =>
    Object.entries(labels)
      .map((pair) => pair.join(" "))
      .join(", ");
  const last = status?.state?.terminated ?? status?.lastState?.terminated;
  const command = [...(container.command ?? []), ...(container.args ?? [])].join(" ");
  return (
    <div class="card panel">
      <div class="section-head">
        <h3>{container.name}</h3>
        <Status health={containerHealth(status)} />
      </div>
      <Facts
        entries={[
          ["Image", shortImage(container.image ?? "")],
          ["Ports", container.ports?.map(({ containerPort, protocol = "TCP" }) => `${containerPort}/${protocol}`).join(", ")],
          ["Requests", amounts(container.resources?.requests)],
          ["Limits", amounts(container.resources?.limits)],
          ["Restarts", status?.restartCount],
          [
            "Last exit",
            last && (
              <>
                Code {last.exitCode} ({last.reason}), <Age since={last.finishedAt} /> ago
              </>
            ),
          ],
        ]}
      />
      {command && <pre class="output">{visible(command)}</pre>}
      {containerSheets(pod, container).map((sheet) => (
        <SheetTable key={sheet.title} sheet={sheet} />
      ))}
    </div>
  );
}
