// The actions on an object. Only those that the caller may perform are offered.
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { kube, MERGE_PATCH } from "../../client/api.ts";
import { useCan } from "../../client/cluster.ts";
import { navigate } from "../../client/router.ts";
import { useObjects } from "../../client/watch.ts";
import { count, shortImage } from "../../core/format.ts";
import {
  type ControllerRevision,
  controllerOf,
  type KubeObject,
  type Node,
  selectorText,
  type Workload,
} from "../../core/kube.ts";
import { apiPath, isKind, KINDS, pagePath } from "../../core/resources.ts";
import { type Revision, restartPatch, revisionsOf } from "../../core/rollout.ts";
import { pageCommands } from "../../shell/palette.tsx";
import { Button, Select } from "../../ui/basics.tsx";
import { Confirm, toast, toastError } from "../../ui/dialog.tsx";
import type { IconName } from "../../ui/icon.tsx";
import { Drain } from "./drain.tsx";
import type { Subject } from "./page.tsx";

interface Action {
  label: string;
  icon: IconName;
  run(): void;
}

interface DialogProps<T extends KubeObject = KubeObject> extends Subject<T> {
  onClose(): void;
}

function pathOf({ resource, object }: Subject): string {
  return apiPath(resource, object.metadata.namespace, object.metadata.name);
}

function nameOf({ resource, object }: Subject): string {
  return `${resource.kind} ${object.metadata.name}`;
}

/** Watches the revisions of a workload, newest first. Kinds without rollouts have none. */
export function useRevisions({ resource, object }: Subject): Revision[] {
  const source = isKind(resource, "Deployment")
    ? KINDS.ReplicaSet
    : isKind(resource, "StatefulSet", "DaemonSet")
      ? KINDS.ControllerRevision
      : undefined;
  const labelSelector = source && selectorText((object as Workload).spec.selector);
  return revisionsOf(
    object,
    useObjects<Workload | ControllerRevision>(source, object.metadata.namespace, { labelSelector }).items,
  );
}

export function revisionImages({ template }: Revision): string {
  return template.spec.containers.map(({ image = "" }) => shortImage(image)).join(", ");
}

export function Actions(subject: Subject): JSX.Element {
  const { resource, object } = subject;
  const { namespace, name } = object.metadata;
  const [dialog, setDialog] = useState<"scale" | "restart" | "undo" | "run" | "drain" | "delete">();
  const scalable =
    isKind(resource, "Deployment", "StatefulSet", "ReplicaSet") && controllerOf(object.metadata)?.kind !== "Deployment";
  const mayScale = useCan("patch", scalable ? resource : undefined, { namespace, name, subresource: "scale" });
  const mayPatch = useCan("patch", resource, { namespace, name });
  const mayDelete = useCan("delete", resource, { namespace, name });
  const mayRun = useCan("create", isKind(resource, "CronJob") ? KINDS.Job : undefined, { namespace });
  const mayEvict = useCan("create", isKind(resource, "Node") ? KINDS.Pod : undefined, { subresource: "eviction" });
  const revisions = useRevisions(subject);
  const spec = (object.spec ?? {}) as Workload["spec"] & Node["spec"];
  const rolls = mayPatch && isKind(resource, "Deployment", "StatefulSet", "DaemonSet") && !spec.paused;

  /** Returns the action that turns a field of the spec on or off. */
  const toggle = (field: "paused" | "suspend" | "unschedulable", on: [string, string], off: [string, string]): Action => {
    const [label, done] = spec[field] ? off : on;
    const body = { spec: { [field]: !spec[field] } };
    const run = (): void =>
      void kube(pathOf(subject), { ...MERGE_PATCH, body }).then(() => toast(`${nameOf(subject)} ${done}`), toastError);
    return { label, icon: spec[field] ? "play" : "pause", run };
  };
  const opens = (label: string, icon: IconName, which: typeof dialog): Action => ({ label, icon, run: () => setDialog(which) });
  const actions = [
    mayRun && opens("Run now", "plus", "run"),
    mayScale && opens("Scale", "scale", "scale"),
    rolls && opens("Restart", "restart", "restart"),
    mayPatch && isKind(resource, "Deployment") && toggle("paused", ["Pause", "paused"], ["Resume", "resumed"]),
    mayPatch && isKind(resource, "CronJob") && toggle("suspend", ["Suspend", "suspended"], ["Resume", "resumed"]),
    mayPatch && isKind(resource, "Node") && toggle("unschedulable", ["Cordon", "cordoned"], ["Uncordon", "uncordoned"]),
    mayPatch && mayEvict && opens("Drain", "upload", "drain"),
    rolls && revisions.length > 1 && opens("Undo", "undo", "undo"),
    mayDelete && opens("Delete", "trash", "delete"),
  ].flatMap((action) => action || []);
  useEffect(() => {
    pageCommands.set(actions.map((action) => ({ ...action, detail: nameOf(subject) })));
    return () => pageCommands.set([]);
  });

  const props = { resource, object: object as Workload, onClose: () => setDialog(undefined) };
  return (
    <>
      {actions.map(({ label, icon, run }) => (
        <Button key={icon === "play" ? "pause" : icon} icon={icon} onClick={run}>
          {label}
        </Button>
      ))}
      {dialog === "scale" && <Scale {...props} />}
      {dialog === "restart" && <Restart {...props} />}
      {dialog === "undo" && <Undo {...props} revisions={revisions.slice(1)} />}
      {dialog === "run" && <RunNow {...props} />}
      {dialog === "drain" && <Drain node={name} onClose={props.onClose} />}
      {dialog === "delete" && <Delete {...props} />}
    </>
  );
}

function Scale(props: DialogProps<Workload>): JSX.Element {
  const current = props.object.spec.replicas ?? 1;
  const [text, setText] = useState(String(current));
  const run = async (): Promise<string> => {
    await kube(`${pathOf(props)}/scale`, { ...MERGE_PATCH, body: { spec: { replicas: Number(text) } } });
    return `${nameOf(props)} scaled to ${count(Number(text), "replica")}`;
  };
  return (
    <Confirm title={`Scale ${props.object.metadata.name}`} verb="Scale" run={run} onClose={props.onClose}>
      <label class="field">
        Replicas
        <input
          type="number"
          min={0}
          max={2 ** 31 - 1}
          required
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
      </label>
      <p class="muted">It has {count(current, "replica")} now. An autoscaler, if there is one, can change the number again.</p>
    </Confirm>
  );
}

function Restart(props: DialogProps): JSX.Element {
  const run = async (): Promise<string> => {
    await kube(pathOf(props), { ...MERGE_PATCH, body: restartPatch(new Date()) });
    return `${nameOf(props)} is restarting`;
  };
  return (
    <Confirm title={`Restart ${props.object.metadata.name}`} verb="Restart" run={run} onClose={props.onClose}>
      <p>All Pods are replaced, following the update strategy of the {props.resource.kind}.</p>
    </Confirm>
  );
}

function RunNow({ object: { metadata, spec }, onClose }: DialogProps<Workload>): JSX.Element {
  const { namespace, name, uid } = metadata;
  const run = async (): Promise<string> => {
    const body = {
      apiVersion: "batch/v1",
      kind: "Job",
      metadata: {
        // With the five characters that the server adds, the name still fits into a label.
        generateName: `${name.slice(0, 50)}-manual-`,
        labels: spec.jobTemplate?.metadata?.labels,
        annotations: { ...spec.jobTemplate?.metadata?.annotations, "cronjob.kubernetes.io/instantiate": "manual" },
        ownerReferences: [{ apiVersion: "batch/v1", kind: "CronJob", name, uid, controller: true }],
      },
      spec: spec.jobTemplate?.spec,
    };
    const job = await kube<Workload>(apiPath(KINDS.Job, namespace), { body });
    navigate(pagePath(KINDS.Job, job.metadata));
    return `Job ${job.metadata.name} created`;
  };
  return (
    <Confirm title={`Run ${name} now`} verb="Run" run={run} onClose={onClose}>
      <p>This creates a Job from the template, even if the CronJob is suspended or another of its Jobs is running.</p>
    </Confirm>
  );
}

function Undo(props: DialogProps & { revisions: Revision[] }): JSX.Element {
  const [chosen, setChosen] = useState(String(props.revisions[0]?.number));
  const revision = props.revisions.find(({ number }) => String(number) === chosen);
  const run = async (): Promise<string> => {
    const body = [{ op: "replace", path: "/spec/template", value: revision?.template }];
    await kube(pathOf(props), { method: "PATCH", type: "application/json-patch+json", body });
    return `${nameOf(props)} rolled back to revision ${chosen}`;
  };
  const options = props.revisions.map((entry): [string, string] => [
    String(entry.number),
    `Revision ${entry.number}: ${revisionImages(entry)}`,
  ]);
  return (
    <Confirm
      title={`Undo the rollout of ${props.object.metadata.name}`}
      verb="Undo"
      disabled={!revision}
      run={run}
      onClose={props.onClose}
    >
      <p>The Pods are replaced with those of an earlier template.</p>
      <Select label="Revision" value={chosen} options={options} onChange={setChosen} />
    </Confirm>
  );
}

function Delete(props: DialogProps): JSX.Element {
  const { resource, object } = props;
  // The page follows the name, so `object` can become a replacement while the dialog is open.
  const [{ name, namespace, uid }] = useState(object.metadata);
  const [typed, setTyped] = useState("");
  const owner = controllerOf(object.metadata);
  // These take other objects or data with them.
  const sweeping = ["Namespace", "Node", "CustomResourceDefinition", "PersistentVolume", "PersistentVolumeClaim"].includes(
    resource.kind,
  );
  const run = async (): Promise<string> => {
    const body = { apiVersion: "v1", kind: "DeleteOptions", propagationPolicy: "Background", preconditions: { uid } };
    await kube(pathOf(props), { method: "DELETE", body });
    navigate(pagePath(resource));
    return `${nameOf(props)} deleted`;
  };
  return (
    <Confirm
      title={`Delete ${name}`}
      verb="Delete"
      danger
      disabled={sweeping && typed !== name}
      run={run}
      onClose={props.onClose}
    >
      <p>
        This deletes the {resource.kind}
        {namespace && ` in ${namespace}`} and everything that it owns.{" "}
        {owner ? `${owner.kind} ${owner.name} may create a replacement.` : "It cannot be undone."}
      </p>
      {sweeping && (
        <label class="field">
          Type the name to confirm
          <input value={typed} autocomplete="off" onInput={(event) => setTyped(event.currentTarget.value)} />
        </label>
      )}
    </Confirm>
  );
}
