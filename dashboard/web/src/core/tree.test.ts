import assert from "node:assert/strict";
import { test } from "node:test";
import { workloadHealth } from "./health.ts";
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

test("a workload's counts give its health", () => {
  for (const [kind, spec, status, label] of [
    ["Deployment", { replicas: 3 }, counts(3, 3, 3), "Healthy"],
    ["Deployment", { replicas: 3 }, counts(4, 1, 3), "Rolling out"],
    ["Deployment", { replicas: 5 }, counts(3, 3, 3), "Scaling"],
    ["Deployment", { replicas: 3 }, counts(3, 3, 1), "Degraded"],
    ["Deployment", { replicas: 3 }, counts(3, 3, 0), "Unavailable"],
    ["Deployment", { replicas: 0 }, {}, "Scaled to zero"],
    ["StatefulSet", { replicas: 3, updateStrategy: { rollingUpdate: { partition: 2 } } }, counts(3, 1, 3), "Healthy"],
    ["StatefulSet", { replicas: 3, updateStrategy: { type: "OnDelete" } }, counts(3, 0, 3), "Healthy"],
    ["Job", {}, ended("Failed"), "Failed"],
  ]) {
    assert.equal(workloadHealth(kind, object("w", undefined, spec, status)).label, label);
  }
});

test("the tree puts problems first, and leaves out empty ReplicaSets", () => {
  const deployments = [object("web", undefined, { replicas: 2 }, counts(2, 2, 1))];
  const sets = [object("web-1", "web", { replicas: 0 }), object("web-2", "web", { replicas: 2 }, counts(2, 2, 1))];
  const pods = [pod("alone"), pod("a", "web-2"), pod("b", "web-2", "failing", "CrashLoopBackOff")];
  const roots = buildTree(
    [
      ["Deployment", deployments],
      ["ReplicaSet", sets],
    ],
    pods,
  );
  assert.deepEqual(outline(roots), [
    "web CrashLoopBackOff",
    " web-2 CrashLoopBackOff",
    "  b CrashLoopBackOff",
    "  a Running",
    "alone Running",
  ]);
});

test("objects that own each other are both roots", () => {
  assert.equal(outline(buildTree([["ReplicaSet", [object("a", "b"), object("b", "a")]]], [])).length, 2);
});

test("only the latest run of a CronJob counts", () => {
  const label = (first, second) => {
    const jobs = [object("run-1", "cron", {}, ended(first), 1000), object("run-2", "cron", {}, ended(second), 2000)];
    const pods = [pod("retried", "run-2", "failing", "Error")];
    return buildTree(
      [
        ["CronJob", [object("cron")]],
        ["Job", jobs],
      ],
      pods,
    )[0].health.label;
  };
  assert.equal(label("Failed", "Complete"), "Scheduled");
  assert.equal(label("Complete", "Failed"), "Last run failed");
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
