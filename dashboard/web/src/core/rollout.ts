// The replicas and revisions of a workload, and the patches that kubectl's `rollout` commands send.
import { type ControllerRevision, controllerOf, type KubeObject, type PodTemplate, type Workload } from "./kube.ts";

export interface Replicas {
  desired: number;
  ready: number;
  updated: number;
  total: number;
}

export function replicasOf(kind: string, { spec, status = {} }: Workload): Replicas {
  if (kind === "DaemonSet") {
    return {
      desired: status.desiredNumberScheduled ?? 0,
      ready: status.numberReady ?? 0,
      updated: status.updatedNumberScheduled ?? 0,
      total: status.currentNumberScheduled ?? 0,
    };
  }
  if (kind === "Job") {
    const done = status.succeeded ?? 0;
    return { desired: spec.completions ?? 1, ready: done, updated: done, total: done };
  }
  const total = status.replicas ?? 0;
  const updated = kind === "ReplicaSet" ? total : (status.updatedReplicas ?? 0);
  return { desired: spec.replicas ?? 1, ready: status.readyReplicas ?? 0, updated, total };
}

/** Reports whether Pods of an earlier template are still to be replaced. */
export function isRollingOut(kind: string, workload: Workload): boolean {
  const { desired, updated, total } = replicasOf(kind, workload);
  const strategy = workload.spec.updateStrategy;
  if (kind === "CronJob" || strategy?.type === "OnDelete") return false;
  const partition = strategy?.rollingUpdate?.partition;
  return partition ? updated < desired - partition : updated < total;
}

export interface Revision {
  number: number;
  object: KubeObject;
  template: PodTemplate;
}

/** Returns the revisions of a workload among ReplicaSets or ControllerRevisions, newest first. */
export function revisionsOf(owner: KubeObject, candidates: (Workload | ControllerRevision)[]): Revision[] {
  const revisions = candidates.flatMap((object) => {
    if (controllerOf(object.metadata)?.uid !== owner.metadata.uid) return [];
    const [number, stored] =
      "revision" in object
        ? [object.revision, object.data?.spec?.template]
        : [Number(object.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0), object.spec.template];
    if (!stored) return [];
    const { $patch: _directive, ...template } = stored as PodTemplate & { $patch?: string };
    const { "pod-template-hash": _hash, ...labels } = template.metadata?.labels ?? {};
    return { number, object, template: { ...template, metadata: { ...template.metadata, labels } } };
  });
  return revisions.sort((a, b) => b.number - a.number);
}

export function restartPatch(now: Date): object {
  const annotations = { "kubectl.kubernetes.io/restartedAt": now.toISOString() };
  return { spec: { template: { metadata: { annotations } } } };
}
