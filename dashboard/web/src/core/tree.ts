// The ownership tree from workloads to Pods.
import type { PodRow } from "../protocol.ts";
import { Findings, headline, NOT_CHECKED } from "./findings.ts";
import { compare } from "./format.ts";
import { condition, controllerOf, type Workload } from "./kube.ts";
import type { WorkloadKind } from "./resources.ts";
import { isRollingOut, replicasOf } from "./rollout.ts";
import { type Health, TONES } from "./tone.ts";

export interface Branch {
  uid: string;
  kind: WorkloadKind | "Pod";
  namespace: string;
  name: string;
  created: number;
  health: Health;
  /** Absent for a Pod. */
  workload?: Workload;
  children: Branch[];
  /** All Pods below the branch, or the Pod itself. */
  pods: PodRow[];
}

export function podStatus(pod: PodRow, findings: Findings): Health {
  const found = headline(findings.of({ kind: "Pod", namespace: pod.namespace, name: pod.name }));
  if (found) return found;
  const label = pod.status === "Running" && pod.ready < pod.containers ? "Not ready" : pod.status;
  if (pod.health === "progressing" && pod.status !== "Terminating") return { tone: "busy", label };
  return { tone: label === "Running" && findings.complete ? "ok" : "idle", label };
}

const podBranches = new WeakMap<PodRow, { findings: Findings; branch: Branch }>();

/** Reuses the branches of unchanged Pods, because the tree is rebuilt for every batch of changes. */
function podBranch(pod: PodRow, findings: Findings): Branch {
  const known = podBranches.get(pod);
  if (known?.findings === findings) return known.branch;
  const { uid, namespace, name, created } = pod;
  const branch: Branch = {
    uid,
    kind: "Pod",
    namespace,
    name,
    created,
    health: podStatus(pod, findings),
    children: [],
    pods: [pod],
  };
  podBranches.set(pod, { findings, branch });
  return branch;
}

/** Returns the objects without a known owner, most urgent first. ReplicaSets of earlier revisions without Pods are left out. */
export function buildTree(workloads: [WorkloadKind, Workload[]][], pods: PodRow[], findings = new Findings()): Branch[] {
  const branches = new Map<string, Branch>();
  for (const [kind, objects] of workloads) {
    for (const workload of objects) {
      const { uid = "", namespace = "", name, creationTimestamp = "" } = workload.metadata;
      branches.set(uid, {
        uid,
        kind,
        namespace,
        name,
        created: Date.parse(creationTimestamp),
        health: NOT_CHECKED,
        workload,
        children: [],
        pods: [],
      });
    }
  }
  // Only these edges are followed, so that owner references cannot form a cycle.
  const parentOf = (branch: Branch): Branch | undefined => {
    const owner = branch.workload && branches.get(controllerOf(branch.workload.metadata)?.uid ?? "");
    const edge = `${owner?.kind}/${branch.kind}`;
    return edge === "Deployment/ReplicaSet" || edge === "CronJob/Job" ? owner : undefined;
  };
  const roots: Branch[] = [];
  for (const pod of pods) {
    const owner = pod.owner && branches.get(pod.owner.uid);
    (owner ? owner.children : roots).push(podBranch(pod, findings));
    owner?.pods.push(pod);
  }
  for (const branch of branches.values()) {
    const parent = parentOf(branch);
    if (!parent) roots.push(branch);
    else if (branch.kind === "Job" || branch.pods.length > 0 || branch.workload?.spec.replicas) {
      parent.children.push(branch);
      parent.pods = parent.pods.concat(branch.pods);
    }
  }
  for (const branch of branches.values()) {
    // The diagnosis names the owner, so its silence about a ReplicaSet says nothing.
    const quiet: Health = parentOf(branch)
      ? { tone: "idle", label: "Ready" }
      : findings.complete
        ? { tone: "ok", label: "Healthy" }
        : NOT_CHECKED;
    const found = findings.of(branch, branch.pods);
    // A lasting note must not hide a rollout. That of an offline node explains the workload's state.
    const urgent = found.filter(({ severity, object }) => severity !== "note" || object.kind === "Node");
    branch.health = headline(urgent) ?? activity(branch) ?? headline(found) ?? quiet;
  }
  return roots.sort(byUrgency);
}

export function byUrgency(a: Branch, b: Branch): number {
  return urgency(a) - urgency(b) || compare(a.namespace, b.namespace) || compare(a.name, b.name);
}

/** Treats work in progress like health, so that a row stays in place while its workload is scaled or updated. */
function urgency({ health: { tone } }: Branch): number {
  return TONES.indexOf(tone === "busy" ? "ok" : tone);
}

/** Describes a workload that is not simply running. Whether that is a problem is left to the diagnosis. */
function activity({ kind, workload, pods }: Branch): Health | undefined {
  if (!workload) return undefined;
  const idle = (label: string): Health => ({ tone: "idle", label });
  const busy = (label: string): Health => ({ tone: "busy", label });
  if (workload.metadata.deletionTimestamp) return idle("Terminating");
  const end = ["Failed", "Complete"].find((type) => condition(workload, type)?.status === "True");
  if (end) return idle(end);
  if (workload.spec.suspend) return idle("Suspended");
  if (kind === "CronJob") return undefined;
  if (kind === "Job") return busy("Running");
  const { desired, ready, total } = replicasOf(kind, workload);
  if (workload.spec.paused) return busy("Paused");
  if (desired === 0 && total === 0) return idle("Scaled to zero");
  if (isRollingOut(kind, workload)) return busy("Rolling out");
  if (total !== desired) return busy("Scaling");
  if (ready >= desired) return undefined;
  return busy(pods.some(({ health }) => health === "progressing") ? "Starting" : "Not ready");
}

export interface TreeRow {
  branch: Branch;
  depth: number;
}

/** Lists the roots and the children of expanded branches, in display order. */
export function flatten(branches: Branch[], expanded: (branch: Branch, depth: number) => boolean, depth = 0): TreeRow[] {
  return branches.flatMap((branch) => {
    const open = branch.children.length > 0 && expanded(branch, depth);
    const order = branch.children[0]?.kind === "Pod" ? byUrgency : (a: Branch, b: Branch): number => b.created - a.created;
    return [{ branch, depth }, ...(open ? flatten(branch.children.toSorted(order), expanded, depth + 1) : [])];
  });
}

/** Finds a workload among the roots and their children. */
export function findBranch(roots: Branch[], uid: string): Branch | undefined {
  return roots
    .flatMap((root) => (root.kind === "Deployment" || root.kind === "CronJob" ? [root, ...root.children] : root))
    .find((branch) => branch.uid === uid);
}
