import assert from "node:assert/strict";
import { test } from "node:test";
import { Findings, nodeStatus, siteStatus } from "./findings.ts";
import { revisionsOf } from "./rollout.ts";
import { buildTree, flatten } from "./tree.ts";

function object(name, owner, spec = {}, status = {}, created = 0) {
  const ownerReferences = owner && [{ uid: owner, controller: true }];
  return {
    metadata: { uid: name, name, namespace: "n", ownerReferences, creationTimestamp: new Date(created).toISOString() },
    spec,
    status,
  };
}
const pod = (name, owner, health = "ok", status = "Running") => ({
  uid: name,
  name,
  namespace: "n",
  owner: owner && { uid: owner },
  health,
  status,
  created: 0,
});
const counts = (replicas, updatedReplicas, readyReplicas) => ({ replicas, updatedReplicas, readyReplicas });
const ended = (type) => ({ conditions: [{ type, status: "True" }] });
const outline = (roots) =>
  flatten(roots, () => true).map(({ branch, depth }) => `${" ".repeat(depth)}${branch.name} ${branch.health.label}`);

const problem = (severity, title, kind, name, rest = {}) => ({
  severity,
  title,
  object: { kind, name, namespace: kind === "Node" ? undefined : "n" },
  pods: [],
  affects: [],
  ...rest,
});
const report = (fields = {}, error = undefined) =>
  new Findings({ value: { verdict: "healthy", problems: [], unchecked: [], ...fields }, error });
const text = ({ tone, label }) => `${tone} ${label}`;
const statusOf = (findings, kind = "Deployment", spec = {}, status = counts(1, 1, 1), pods = []) =>
  text(buildTree([[kind, [object("w", undefined, spec, status)]]], pods, findings)[0].health);

test("without a problem, a workload is never bad or warned", () => {
  for (const [kind, spec, status, expected, pods] of [
    ["Deployment", { replicas: 3 }, counts(3, 3, 3), "ok Healthy"],
    ["Deployment", { replicas: 3 }, counts(4, 1, 3), "busy Rolling out"],
    ["Deployment", { replicas: 5 }, counts(3, 3, 3), "busy Scaling"],
    ["Deployment", { replicas: 0 }, {}, "idle Scaled to zero"],
    ["StatefulSet", {}, counts(1, 1, 0), "busy Starting", [pod("a", "w", "progressing")]],
    ["StatefulSet", {}, counts(1, 1, 0), "busy Not ready", [pod("a", "w", "failing", "Error")]],
    ["StatefulSet", { replicas: 3, updateStrategy: { rollingUpdate: { partition: 2 } } }, counts(3, 1, 3), "ok Healthy"],
    ["StatefulSet", { replicas: 3, updateStrategy: { type: "OnDelete" } }, counts(3, 0, 3), "ok Healthy"],
    ["Job", {}, ended("Failed"), "idle Failed"],
    ["CronJob", {}, {}, "ok Healthy"],
  ]) {
    assert.equal(statusOf(report(), kind, spec, status, pods), expected);
  }
});

test("a running Pod without a problem shows its readiness", () => {
  const status = (ready) =>
    text(buildTree([], [{ ...pod("a", undefined, "failing"), ready, containers: 1 }], report())[0].health);
  assert.deepEqual([0, 1].map(status), ["idle Not ready", "ok Running"]);
});

test("the most severe problem that names a workload is its status", () => {
  const affects = [{ kind: "Deployment", namespace: "n", name: "w" }];
  const own = problem("warning", "`app` is throttled", "Deployment", "w");
  const notes = [problem("note", "Offline", "Node", "till", { affects })];
  for (const [fields, expected] of [
    [{ problems: [own], notes }, "warn app is throttled"],
    [{ problems: [problem("error", "Full", "PersistentVolumeClaim", "data", { affects }), own] }, "bad Full"],
    [{ notes }, "busy Offline"],
    [{ problems: [problem("error", "Other kind", "Service", "w")] }, "ok Healthy"],
    [{ problems: [{ ...own, object: { ...own.object, namespace: "other" } }] }, "ok Healthy"],
  ]) {
    assert.equal(statusOf(report(fields)), expected);
  }
});

test("nothing is healthy while the report is missing, failed or has gaps", () => {
  const node = object("till", undefined, {}, ended("Ready"));
  for (const findings of [
    new Findings(),
    report({}, new Error()),
    report({ verdict: "incomplete" }),
    report({ verdict: "warning", unchecked: [{ what: "traffic" }] }),
  ]) {
    assert.equal(statusOf(findings), "idle Not checked");
    assert.equal(text(siteStatus("quay", findings)), "idle Not checked");
    assert.equal(text(nodeStatus(node, findings)), "idle Ready");
    assert.equal(text(buildTree([], [pod("a")], findings)[0].health), "idle Running");
  }
});

test("a Site has the problems and notes that list it", () => {
  const findings = report({
    problems: [
      problem("error", "Requests fail", "DaemonSet", "till", { sites: ["quay"] }),
      problem("error", "Elsewhere", "Deployment", "web"),
      problem("warning", "Throttled", "DaemonSet", "till", { sites: ["quay", "pier"] }),
    ],
    notes: [problem("note", "Offline", "Node", "kiosk", { sites: ["pier", "dock"] })],
  });
  assert.deepEqual(
    ["quay", "pier", "dock", "yard"].map((site) => text(siteStatus(site, findings))),
    ["bad Requests fail, and 1 more", "warn Throttled", "busy Offline", "ok Healthy"],
  );
});

test("the tree puts problems first, follows the report, and leaves out empty ReplicaSets", () => {
  const sets = [
    object("web-1", "web", { replicas: 0 }),
    object("web-2", "web", { replicas: 1 }, counts(1, 1, 1)),
    object("web-3", "web", { replicas: 2 }, counts(2, 2, 1), 1000),
  ];
  const lists = [
    ["Deployment", [object("web", undefined, { replicas: 2 }, counts(3, 2, 2))]],
    ["ReplicaSet", sets],
  ];
  const pods = [pod("alone"), pod("a", "web-3"), pod("b", "web-3", "failing", "CrashLoopBackOff")];
  assert.equal(outline(buildTree(lists, pods, report()))[0], "alone Running");
  const findings = report({ problems: [problem("error", "Crash loop", "Deployment", "web", { pods: ["b"] })] });
  assert.deepEqual(outline(buildTree(lists, pods, findings)), [
    "web Crash loop",
    " web-3 Crash loop",
    "  b Crash loop",
    "  a Running",
    " web-2 Ready",
    "alone Running",
  ]);
});

test("objects that own each other are both roots", () => {
  assert.equal(outline(buildTree([["ReplicaSet", [object("a", "b"), object("b", "a")]]], [])).length, 2);
});

test("revisions are the owner's own, newest first, without the controller's marks", () => {
  const template = { $patch: "replace", metadata: { labels: { app: "web", "pod-template-hash": "1" } }, spec: {} };
  const revision = (number, owner) => ({ ...object(`r${number}`, owner), revision: number, data: { spec: { template } } });
  const revisions = revisionsOf(object("web"), [revision(9, "web"), revision(10, "web"), revision(11, "other")]);
  assert.deepEqual(
    revisions.map(({ number }) => number),
    [10, 9],
  );
  assert.deepEqual(revisions[0].template, { metadata: { labels: { app: "web" } }, spec: {} });
});
