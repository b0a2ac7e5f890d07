// The ownership tree from workloads to Pods.
import type { PodRow } from "../protocol.ts";
import { compare } from "./format.ts";
import { type Health, replicasOf, TONES, workloadHealth } from "./health.ts";
import { condition, controllerOf, type Workload } from "./kube.ts";
import type { WorkloadKind } from "./resources.ts";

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

export function podRowHealth(pod: PodRow): Health {
  if (pod.status === "Terminating" || pod.health === "done") return { tone: "idle", label: pod.status };
  if (pod.health === "failing") return { tone: "bad", label: pod.status === "Running" ? (pod.reason ?? "Failing") : pod.status };
  if (pod.health === "ok") return { tone: "ok", label: pod.status };
  return pod.status === "Running" ? { tone: "warn", label: "Not ready" } : { tone: "busy", label: pod.status };
}

const podBranches = new WeakMap<PodRow, Branch>();

/** Reuses the branches of unchanged Pods, because the tree is rebuilt for every batch of changes. */
function podBranch(pod: PodRow): Branch {
  let branch = podBranches.get(pod);
  if (!branch) {
    const { uid, namespace, name, created } = pod;
    branch = { uid, kind: "Pod", namespace, name, created, health: podRowHealth(pod), children: [], pods: [pod] };
    podBranches.set(pod, branch);
  }
  return branch;
}

/** Returns the objects without a known owner, most urgent first. ReplicaSets of earlier revisions without Pods are left out. */
export function buildTree(workloads: [WorkloadKind, Workload[]][], pods: PodRow[]): Branch[] {
  const branches = new Map<string, Branch>();
  for (const [kind, objects] of workloads) {
    for (const workload of objects) {
      const { uid = "", namespace = "", name, creationTimestamp = "" } = workload.metadata;
      const health = workloadHealth(kind, workload);
      branches.set(uid, {
        uid,
        kind,
        namespace,
        name,
        created: Date.parse(creationTimestamp),
        health,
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
    (owner ? owner.children : roots).push(podBranch(pod));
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
  for (const branch of branches.values()) branch.health = refine(branch);
  return roots.sort(byUrgency);
}

export function byUrgency(a: Branch, b: Branch): number {
  return urgency(a) - urgency(b) || compare(a.namespace, b.namespace) || compare(a.name, b.name);
}

/** Treats work in progress like health, so that a row stays in place while its workload is scaled or updated. */
function urgency({ health: { tone } }: Branch): number {
  return TONES.indexOf(tone === "busy" ? "ok" : tone);
}

function latestRun(cronJob: Branch): Branch | undefined {
  return cronJob.children.toSorted((a, b) => b.created - a.created)[0];
}

/** Corrects a workload's own status with what its Pods report. */
function refine(branch: Branch): Health {
  const { kind, health, pods, workload } = branch;
  if (!workload || health.tone === "idle" || (kind === "Job" && health.tone === "bad")) return health;
  if (kind === "CronJob") {
    const run = latestRun(branch)?.workload;
    return run && hasFailed(run) ? { tone: "bad", label: "Last run failed" } : health;
  }
  const failing = pods.find((pod) => pod.health === "failing" && pod.status !== "Evicted");
  if (failing) {
    return {
      tone: replicasOf(kind, workload).ready > 0 && !hasFailed(workload) ? "warn" : "bad",
      label: failing.reason ?? failing.status,
    };
  }
  if (hasFailed(workload)) return health;
  const starting = pods.some((pod) => pod.health === "progressing" && pod.status !== "Running");
  return starting && health.tone !== "busy" && !workload.spec.paused ? { tone: "busy", label: "Starting" } : health;
}

function hasFailed(workload: Workload): boolean {
  const is = (type: string, status: string): boolean => condition(workload, type)?.status === status;
  return is("ReplicaFailure", "True") || is("Progressing", "False") || is("Failed", "True");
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
