// Explanations of unhealthy objects: the symptom, its cause and the next step. Backticks mark code.
import { bytes, cores, count, quantity, sentence } from "./format.ts";
import {
  type Container,
  type ContainerStatus,
  condition,
  containerStatuses,
  eventTime,
  type KubeEvent,
  type Node,
  type Pod,
  type Termination,
  type Workload,
} from "./kube.ts";

export interface Problem {
  tone: "bad" | "warn";
  title: string;
  cause: string;
  next: string;
  /** The tab of the object's page that has the evidence. */
  tab?: "logs" | "program" | "events" | "yaml" | "scheduling" | "metrics";
  /** The container whose last output explains the problem. */
  output?: { container: string; previous: boolean };
}

/** The time that a Pod may take to start before it counts as a problem. */
export const START_GRACE_MS = 15_000;

const NODE_DOWN: Problem = {
  tone: "warn",
  title: "Its node is down",
  cause: "The node's agent has stopped, or does not respond.",
  next: "Start the agent again. If the node stays down, the Pod is evicted and its workload replaces it.",
  tab: "events",
};

/** Explains the most important problem of a Pod. `events` are its warnings. */
export function podProblem(pod: Pod, events: KubeEvent[], now: number): Problem | undefined {
  if (pod.status?.phase === "Succeeded" || pod.metadata.deletionTimestamp) return undefined;
  const scheduled = condition(pod, "PodScheduled");
  if (scheduled?.status === "False") return unscheduled(pod, scheduled.reason, scheduled.message ?? "");
  if (pod.status?.phase === "Failed" && pod.status.reason) {
    return {
      tone: "bad",
      title: pod.status.reason === "Evicted" ? "Evicted from its node" : `Stopped by its node (${pod.status.reason})`,
      cause: sentence(pod.status.message ?? pod.status.reason),
      next: "Check the Pod's limits and the node's free resources, then delete this Pod.",
      tab: "events",
    };
  }
  const specs = [...(pod.spec.initContainers ?? []), ...pod.spec.containers];
  for (const status of containerStatuses(pod)) {
    const problem = containerProblem(
      status,
      specs.find((spec) => spec.name === status.name),
    );
    if (problem) return problem;
  }
  return runningProblem(pod) ?? slowStart(pod, events, now);
}

function unscheduled(pod: Pod, reason: string | undefined, message: string): Problem {
  if (reason === "SchedulingGated") {
    const next = "Remove `spec.schedulingGates`, or check the controller that set them.";
    return { tone: "warn", title: "Held back by a scheduling gate", cause: sentence(message), next, tab: "yaml" };
  }
  const [reasons = ""] = message.split(/\s*preemption:/);
  const resource = /Insufficient ([\w./-]*\w)/.exec(reasons)?.[1];
  const asked = pod.spec.containers.reduce((sum, { resources }) => sum + quantity(resources?.requests?.[resource ?? ""]), 0);
  const amount =
    resource === "cpu"
      ? `${cores(asked)} of CPU`
      : `${/memory|storage/.test(resource ?? "") ? bytes(asked) : asked} of ${resource}`;
  const steps: [RegExp, string][] = [
    [/Insufficient/, `Lower \`resources.requests.${resource}\`, or add a node with more room.`],
    [/PersistentVolumeClaim|volume/i, "Check that the Pod's PersistentVolumeClaims exist and can be bound."],
    [/affinity|selector|topology/, "Change the Pod's `nodeSelector`, affinity or spread rules, or label a node to match."],
    [/unschedulable/, "Uncordon a node."],
    [/taint/, "Check the nodes: an unhealthy one taints itself. For other taints, add a toleration to the Pod."],
    [/ports/, "Use another `hostPort`, or a Service instead."],
  ];
  return {
    tone: "bad",
    title: "No node can run it",
    cause: sentence(reasons) + (asked > 0 ? ` Its containers request ${amount}.` : ""),
    next: steps.find(([pattern]) => pattern.test(reasons))?.[1] ?? "Add a node with `dhow agent`, or remove other Pods.",
    tab: "scheduling",
  };
}

function containerProblem(status: ContainerStatus, spec: Container | undefined): Problem | undefined {
  const { waiting, terminated } = status.state ?? {};
  const reason = waiting?.reason ?? "";
  const cause = sentence(waiting?.message ?? reason);
  if (/ImagePull|ImageName|ImageNeverPull/.test(reason)) {
    return {
      tone: "bad",
      title: "The image cannot be pulled",
      cause: sentence((waiting?.message ?? reason).replace(/^.*ErrImagePull: /, "").replace(/; push a Wasm.*/, "")),
      next: /unauthorized|denied|credentials/i.test(cause)
        ? "Add the registry's credentials to `imagePullSecrets`."
        : `Correct the image's name, or push it with \`dhow push FILE.wasm ${spec?.image ?? "NAME:TAG"}\`.`,
      tab: "yaml",
    };
  }
  if (reason === "CreateContainerConfigError") {
    const next = "Create the missing ConfigMap, Secret or key, or correct the reference to it.";
    return { tone: "bad", title: "Its configuration is incomplete", cause, next, tab: "yaml" };
  }
  if (reason === "AgentStopped") return NODE_DOWN;
  if (reason.endsWith("Error")) {
    const next = "Check that the nodes provide everything that the program imports.";
    return { tone: "bad", title: "The program cannot start", cause, next, tab: "program" };
  }
  if (terminated?.reason === "AgentStopped") return NODE_DOWN;
  const last = status.lastState?.terminated;
  if (reason === "CrashLoopBackOff" && last) return crash(status, last, spec);
  return terminated?.exitCode ? crash(status, terminated, spec) : undefined;
}

function crash(status: ContainerStatus, end: Termination, spec: Container | undefined): Problem {
  const restarts = status.restartCount;
  const base = {
    tone: "bad" as const,
    title: restarts > 0 || status.state?.waiting ? `Crash loop, ${count(restarts, "restart")}` : "The program failed",
    output: { container: status.name, previous: !status.state?.terminated },
  };
  const name = `Container \`${status.name}\``;
  if (end.reason === "OOMKilled") {
    const limit = spec?.resources?.limits?.memory;
    const cause = `${name} ran out of memory${limit ? ` at its limit of ${limit}` : ""}.`;
    return { ...base, cause, next: "Raise `resources.limits.memory`, or reduce the program's memory use.", tab: "metrics" };
  }
  const trap = parseTrap(end.message);
  if (trap) {
    const frame = trap.frames.find((entry) => entry.own);
    const place = frame ? ` in \`${frame.name}\`${frame.location ? ` at ${frame.location}` : ""}` : "";
    const next = "Find the fault in the stack trace, then deploy a corrected program.";
    return { ...base, cause: `${name} trapped${place}: ${trap.reason}.`, next, tab: "program" };
  }
  if (end.exitCode === 0) {
    const next = "Run a program that finishes as a Job, or keep it running.";
    return { ...base, cause: `${name} exits successfully, and is restarted each time.`, next, tab: "logs" };
  }
  const cause = `${name} exited with code ${end.exitCode}. ${sentence(end.message?.split("\n")[0] ?? "")}`.trim();
  if (end.exitCode === 137 || end.exitCode === 143) {
    return { ...base, cause, next: "The node stopped it. Look for a failed liveness probe in the events.", tab: "events" };
  }
  return { ...base, cause, next: "Read its last output, then correct the program or its configuration.", tab: "logs" };
}

function runningProblem(pod: Pod): Problem | undefined {
  const failing = condition(pod, "dhow.dev/RequestsFailing");
  if (failing?.status === "True") {
    const cause = sentence(failing.message ?? "");
    return { tone: "warn", title: "Requests are failing", cause, next: "Read the log for the trap or error.", tab: "logs" };
  }
  const throttled = condition(pod, "dhow.dev/CPUThrottled");
  if (throttled?.status !== "True") return undefined;
  const cause = sentence(throttled.message ?? "");
  return { tone: "warn", title: "Throttled by its CPU limit", cause, next: "Raise `resources.limits.cpu`.", tab: "metrics" };
}

function slowStart(pod: Pod, events: KubeEvent[], now: number): Problem | undefined {
  const ready = condition(pod, "Ready");
  const since = Date.parse(ready?.lastTransitionTime ?? pod.metadata.creationTimestamp ?? "");
  if (ready?.status === "True" || now - since < START_GRACE_MS) return undefined;
  const [warning] = events.toSorted((a, b) => eventTime(b).localeCompare(eventTime(a)));
  const cause = sentence(warning?.message ?? ready?.message ?? "no node has reported on the Pod yet");
  if (warning?.reason === "NodeNotReady") return NODE_DOWN;
  if (pod.status?.phase === "Running") {
    const next = "Check that the probe's port and path match the program. The Pod gets no traffic until it is ready.";
    return { tone: "warn", title: "Running, but not ready", cause, next, tab: "events" };
  }
  const next = /Mount/.test(warning?.reason ?? "")
    ? "Create the ConfigMap, Secret or claim that the volume names."
    : "Read the Pod's events, and the logs of its init containers.";
  return { tone: "warn", title: "Still starting", cause, next, tab: "events" };
}

export function refusalProblem(message = ""): Problem {
  const next = "Raise the quota, or change the template so that admission accepts it.";
  return { tone: "bad", title: "Pods cannot be created", cause: sentence(message), next, tab: "events" };
}

/** Explains a problem that a workload's own status reports, as opposed to one of its Pods. */
export function workloadProblem(workload: Workload): Problem | undefined {
  const refused = condition(workload, "ReplicaFailure");
  if (refused?.status === "True") return refusalProblem(refused.message);
  const progress = condition(workload, "Progressing");
  if (progress?.status === "False") {
    const next = "Correct the template, or undo the rollout.";
    return { tone: "bad", title: "The rollout failed", cause: sentence(progress.message ?? ""), next, tab: "events" };
  }
  const failed = condition(workload, "Failed");
  if (failed?.status !== "True") return undefined;
  const next = "Read the logs of its Pods, then create the Job again.";
  return { tone: "bad", title: "The Job failed", cause: sentence(failed.message ?? ""), next, tab: "logs" };
}

export function nodeProblem(node: Node): Problem | undefined {
  const ready = condition(node, "Ready");
  if (ready?.status !== "True") {
    return {
      tone: "bad",
      title: "The node is not ready",
      cause: sentence(ready?.message ?? "its agent has not reported yet"),
      next: `Check that its agent runs and can reach a control node. If the machine is gone, run \`dhow node remove ${node.metadata.name}\`.`,
    };
  }
  const pressure = node.status?.conditions?.find(({ type, status }) => type !== "Ready" && status === "True");
  if (!pressure) return undefined;
  const [title, cause, next] = PRESSURES.get(pressure.type) ?? [
    `The node reports ${pressure.type}`,
    "",
    "Read the node's events and its agent's log.",
  ];
  return { tone: "warn", title, cause: cause || sentence(pressure.message ?? ""), next, tab: "events" };
}

/** The title, the consequence and the next step for each condition of a node. */
const PRESSURES = new Map<string, [string, string, string]>([
  [
    "DiskPressure",
    [
      "The node is low on disk space",
      "It refuses new Pods, and may evict running ones.",
      "Free space on the file system of the agent's data directory.",
    ],
  ],
  [
    "MemoryPressure",
    ["The node is low on memory", "It may evict Pods.", "Find the largest Pods with `dhow top pods -A`, and set memory limits."],
  ],
  ["ClockSkew", ["The node's clock is wrong", "", "Run `timedatectl set-ntp true` on the node, or on the control nodes."]],
]);

export interface Frame {
  name: string;
  location?: string;
  /** False for a frame of the language's runtime library. */
  own: boolean;
}

const RUNTIME_FRAME = /^<?(std::|core::|alloc::|__|_start|abort$|rust_|runtime\.|wit_bindgen|wasm function|unknown)/;

export function parseFrame(line: string): Frame {
  const [, name = line, location] = /^\s*(?:\d+: )?(.*?)(?: at (\S+))?$/.exec(line) ?? [];
  return { name, location, own: !RUNTIME_FRAME.test(name) && !name.startsWith("…") };
}

/** Parses the termination message of a program that trapped. */
function parseTrap(message = ""): { reason: string; frames: Frame[] } | undefined {
  const [reason = "", backtrace] = message.split("\nwasm backtrace:\n");
  if (backtrace === undefined && !reason.startsWith("wasm trap")) return undefined;
  return { reason: reason.replace(/^wasm trap: /, ""), frames: backtrace?.split("\n").map(parseFrame) ?? [] };
}

/** The response of `/dhow/v1/status`. */
export interface ControlStatus {
  leader: { name: string } | null;
  members: { name: string; address: string; role: string; reachable: boolean; version?: string; problems?: string[] }[];
}

export function controlProblems({ leader, members }: ControlStatus): Problem[] {
  const problems: Problem[] = [];
  if (!leader) {
    problems.push({
      tone: "bad",
      title: "The cluster has no leader",
      cause: "Fewer than a majority of the control nodes can reach each other, so writes fail. Running Pods are not affected.",
      next: "Start the stopped control nodes. If most are lost for good, run `dhow recover --data-dir DIR` on a survivor.",
    });
  }
  for (const { name, reachable, problems: reported = [] } of members) {
    if (reported.length > 0) {
      const cause = reported.map(sentence).join(" ");
      problems.push({
        tone: "warn",
        title: `Control node ${name} has a problem`,
        cause,
        next: "Run `dhow status`, and read its log.",
      });
    } else if (!reachable) {
      const cause = "It does not respond to the other control nodes.";
      problems.push({
        tone: "warn",
        title: `Control node ${name} is unreachable`,
        cause,
        next: "Start it, or check its network.",
      });
    }
  }
  return problems;
}
