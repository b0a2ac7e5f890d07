import assert from "node:assert/strict";
import { test } from "node:test";
import { allowingPolicy, denialProblem } from "./denial.ts";
import { controlProblems, podProblem } from "./problems.ts";

const NOW = Date.parse("2026-01-01T00:10:00Z");

function pod(status, created = "2026-01-01T00:00:00Z") {
  const resources = { requests: { memory: "512Gi" }, limits: { memory: "64Mi" } };
  return {
    metadata: { name: "web", creationTimestamp: created },
    spec: { containers: [{ name: "c", image: "web:1", resources }] },
    status,
  };
}
const waiting = (reason, message, terminated?) =>
  pod({
    containerStatuses: [{ name: "c", restartCount: 3, state: { waiting: { reason, message } }, lastState: { terminated } }],
  });
const crashing = (terminated) => waiting("CrashLoopBackOff", "back-off", terminated);
const unschedulable = (message) =>
  pod({ conditions: [{ type: "PodScheduled", status: "False", reason: "Unschedulable", message }] });
const TRAP = "wasm trap: out of bounds\nwasm backtrace:\n  0: abort\n  1: core::panicking::panic\n  2: web::load at src/lib.rs:7";

test("a Pod's problem has a cause, a next step and the tab with the evidence", () => {
  for (const [subject, cause, next, tab] of [
    [crashing({ exitCode: 1 }), /exited with code 1/, /last output/, "logs"],
    [crashing({ exitCode: 0 }), /exits successfully/, /as a Job/, "logs"],
    [crashing({ exitCode: 137 }), /code 137/, /liveness probe/, "events"],
    [crashing({ exitCode: 137, reason: "OOMKilled" }), /limit of 64Mi/, /limits.memory/, "metrics"],
    [crashing({ exitCode: 134, message: TRAP }), /in `web::load` at src\/lib.rs:7: out of bounds/, /stack trace/, "program"],
    [
      waiting("ImagePullBackOff", "Back-off: ErrImagePull: not found; push a Wasm program"),
      /^Not found.$/,
      /FILE.wasm web:1/,
      "yaml",
    ],
    [waiting("ErrImagePull", "unauthorized"), /Unauthorized/, /imagePullSecrets/, "yaml"],
    [waiting("CreateContainerConfigError", 'secret "db" not found'), /"db" not found/, /missing ConfigMap, Secret/, "yaml"],
    [waiting("CreateContainerError", "unknown import"), /Unknown import/, /imports/, "program"],
    [
      unschedulable("1 Insufficient memory. preemption: no"),
      /memory. Its containers request 512 GiB/,
      /requests.memory`/,
      "scheduling",
    ],
    [waiting("AgentStopped", ""), /agent has stopped/, /Start the agent/, "events"],
    [unschedulable("1 node(s) had untolerated taint(s)."), /taint/, /toleration/, "scheduling"],
    [pod({ phase: "Failed", reason: "Evicted", message: "low on disk" }), /Low on disk/, /limits/, "events"],
  ]) {
    const problem = podProblem(subject, [], NOW);
    assert.match(problem.cause, cause);
    assert.match(problem.next, next);
    assert.equal(problem.tab, tab);
  }
});

test("a slow start is a problem only after a while, and the newest warning explains it", () => {
  assert.equal(podProblem(pod({ phase: "Pending" }, "2026-01-01T00:09:55Z"), [], NOW), undefined);
  assert.equal(podProblem(pod({ phase: "Running", conditions: [{ type: "Ready", status: "True" }] }), [], NOW), undefined);
  const warnings = [
    { metadata: {}, lastTimestamp: "2026-01-01T00:01:00Z", message: "earlier" },
    { metadata: {}, lastTimestamp: "2026-01-01T00:02:00Z", reason: "FailedMount", message: "no such ConfigMap" },
  ];
  const problem = podProblem(pod({ phase: "Pending" }), warnings, NOW);
  assert.equal(problem.cause, "No such ConfigMap.");
  assert.match(problem.next, /volume/);
});

test("a lost leader and an unreachable member are problems", () => {
  const members = [
    { name: "a", reachable: true },
    { name: "b", reachable: false },
  ];
  assert.deepEqual(
    controlProblems({ leader: null, members }).map(({ title }) => title),
    ["The cluster has no leader", "Control node b is unreachable"],
  );
});

const denied = (direction, policies) => ({
  source: { kind: "workload", namespace: "front", name: "web" },
  destination: { kind: "workload", namespace: "back", name: "db" },
  denial: { direction, port: 5432, policies },
});

test("a denial names the policy and what it allows, or the namespace's default", () => {
  const ingress = [{ from: [{ podSelector: { matchLabels: { app: "api" } } }], ports: [{ port: 5432 }] }];
  const policies = [{ metadata: { name: "db" }, spec: { ingress } }];
  assert.match(denialProblem(denied("ingress", ["db"]), policies).cause, /Allowed: from Pods with `app=api` on port 5432/);
  assert.match(denialProblem(denied("egress", []), []).cause, /Namespace `front` denies egress by default/);
});

test("a drafted rule selects the guarded end and allows one peer on one port", () => {
  const selectors = { source: { matchLabels: { app: "web" } }, destination: { matchLabels: { app: "db" } } };
  const { metadata, spec } = allowingPolicy(denied("egress", ["web"]), selectors);
  const peer = {
    podSelector: selectors.destination,
    namespaceSelector: { matchLabels: { "kubernetes.io/metadata.name": "back" } },
  };
  assert.equal(metadata.namespace, "front");
  assert.deepEqual(spec, {
    podSelector: selectors.source,
    policyTypes: ["Egress"],
    egress: [{ to: [peer], ports: [{ port: 5432 }] }],
  });
});
