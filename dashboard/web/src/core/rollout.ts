// The revisions of a workload, and the patches that kubectl's `rollout` commands send.
import { type ControllerRevision, controllerOf, type KubeObject, type PodTemplate, type Workload } from "./kube.ts";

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
