// The health of workloads, Pods and nodes, reduced to a tone and a word.
import { condition, containerStatuses, type Node, type Pod, type Workload } from "./kube.ts";

export type Tone = "bad" | "warn" | "busy" | "ok" | "idle";

/** The tones from the most to the least urgent. */
export const TONES: Tone[] = ["bad", "warn", "busy", "ok", "idle"];

export interface Health {
  tone: Tone;
  label: string;
}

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

export function workloadHealth(kind: string, workload: Workload): Health {
  if (workload.metadata.deletionTimestamp) return { tone: "idle", label: "Terminating" };
  if (kind === "Job" || kind === "CronJob") return batchHealth(kind, workload);
  const { desired, ready, total } = replicasOf(kind, workload);
  if (condition(workload, "Progressing")?.status === "False") return { tone: "bad", label: "Rollout failed" };
  if (condition(workload, "ReplicaFailure")?.status === "True") return { tone: "bad", label: "Cannot create Pods" };
  if (workload.spec.paused) return { tone: "warn", label: "Paused" };
  if (desired === 0 && total === 0) return { tone: "idle", label: "Scaled to zero" };
  if (isRollingOut(kind, workload)) return { tone: "busy", label: "Rolling out" };
  if (total !== desired) return { tone: "busy", label: "Scaling" };
  if (ready === 0) return { tone: "bad", label: "Unavailable" };
  return ready < desired ? { tone: "warn", label: "Degraded" } : { tone: "ok", label: "Healthy" };
}

function batchHealth(kind: string, workload: Workload): Health {
  if (condition(workload, "Failed")?.status === "True") return { tone: "bad", label: "Failed" };
  if (condition(workload, "Complete")?.status === "True") return { tone: "idle", label: "Complete" };
  if (workload.spec.suspend) return { tone: "idle", label: "Suspended" };
  return kind === "Job" ? { tone: "busy", label: "Running" } : { tone: "ok", label: "Scheduled" };
}

/** Classifies a word of a table's Status column. Unknown words have no tone. */
export function statusTone(status: string): Tone | undefined {
  if (/^(Running|Ready|Active|Bound|Available|Approved,Issued)$/.test(status)) return "ok";
  if (/^(Completed?|Succeeded|Terminating|Suspended|Released|Normal)$/.test(status)) return "idle";
  if (/^(ContainerCreating|PodInitializing|Init:\d+\/\d+)$/.test(status)) return "busy";
  if (/^(Pending|SchedulingGated|Warning|Ready,SchedulingDisabled)$/.test(status)) return "warn";
  return /Err|BackOff|Fail|OOM|Evicted|Invalid|NotReady|Unknown|Lost|Exceeded|ExitCode|Signal|OutOf/.test(status)
    ? "bad"
    : undefined;
}

export function podHealth(pod: Pod): Health {
  if (pod.metadata.deletionTimestamp) return { tone: "idle", label: "Terminating" };
  if (pod.status?.phase === "Succeeded") return { tone: "idle", label: "Completed" };
  const reasons = containerStatuses(pod).map(({ state }) =>
    state?.terminated?.exitCode ? state.terminated.reason : state?.waiting?.reason,
  );
  const status = pod.status?.reason ?? reasons.find(Boolean) ?? pod.status?.phase ?? "Pending";
  if (status === "Running" && condition(pod, "Ready")?.status !== "True") return { tone: "warn", label: "Not ready" };
  return { tone: statusTone(status) ?? "warn", label: status };
}

export function nodeHealth(node: Node): Health {
  if (condition(node, "Ready")?.status !== "True") return { tone: "bad", label: "NotReady" };
  const pressure = node.status?.conditions?.find(({ type, status }) => type !== "Ready" && status === "True");
  if (pressure) return { tone: "warn", label: pressure.type };
  return node.spec?.unschedulable ? { tone: "warn", label: "Cordoned" } : { tone: "ok", label: "Ready" };
}
