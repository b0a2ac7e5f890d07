import assert from "node:assert/strict";
import { test } from "node:test";
import { allowingPolicy, denialProblem, draftPorts, portsText, recentDenials } from "./denial.ts";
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

const denials = (direction, policies, ...entries) =>
  recentDenials({
    nodes: [
      { id: "a", kind: "workload", namespace: "front", name: "web" },
      { id: "b", kind: "workload", namespace: "back", name: "db" },
    ],
    edges: [
      {
        source: "a",
        destination: "b",
        denied: entries.map((entry) => ({ direction, policies, port: 5432, protocol: "TCP", recent: 1, lastMs: 2000, ...entry })),
      },
    ],
  });
const denied = (direction, policies, entry = {}) => denials(direction, policies, entry)[0];

test("a denial names the policies and what they allow, and blames them only while it is recent", () => {
  const ingress = [{ from: [{ podSelector: { matchLabels: { app: "api" } } }], ports: [{ port: 5432 }] }];
  const cause = (...args) => denialProblem(denied("ingress", ...args), [{ metadata: { name: "db" }, spec: { ingress } }]).cause;
  assert.match(cause(["db"]), /`db` restricts .* no rule matched .* Allowed now: from Pods with `app=api` on port 5432/);
  assert.match(cause(["a", "b"]), /^NetworkPolicies `a` and `b` restrict the/);
  assert.match(cause(["db"], { lastMs: 20_000 }), /of `db`\. The policies may have changed since the denial\. Allowed now/);
});

test("a denial names the namespace's default only if its label covers the direction", () => {
  const cause = (value) => denialProblem(denied("egress", []), [], { "dhow.dev/default-deny": value }).cause;
  for (const value of ["egress", "all"]) assert.match(cause(value), /Namespace `front` denies egress by default/);
  for (const value of [undefined, "ingress"]) assert.doesNotMatch(cause(value), /by default|no rule/);
});

test("the denied ports of a pair share one card and a short label", () => {
  const [card, ...others] = denials("egress", [], {}, { port: 53, protocol: "UDP" }, { port: 1, recent: 0 });
  assert.deepEqual([portsText(card.denials), portsText(card.denials, 1), others], ["ports 5432 and 53/UDP", "2 ports", []]);
  const [scan] = denials("egress", [], {}, { port: undefined, protocol: undefined });
  assert.deepEqual([portsText(scan.denials), draftPorts(scan)], ["many ports", []]);
});

test("a drafted rule selects the guarded end and allows one peer on one port", () => {
  const selectors = { source: { matchLabels: { app: "web" } }, destination: { matchLabels: { app: "db" } } };
  const { metadata, spec } = allowingPolicy(denied("egress", ["web"], { protocol: "UDP" }), selectors);
  const peer = {
    podSelector: selectors.destination,
    namespaceSelector: { matchLabels: { "kubernetes.io/metadata.name": "back" } },
  };
  assert.equal(metadata.namespace, "front");
  assert.deepEqual(spec, {
    podSelector: selectors.source,
    policyTypes: ["Egress"],
    egress: [{ to: [peer], ports: [{ port: 5432, protocol: "UDP" }] }],
  });
});
