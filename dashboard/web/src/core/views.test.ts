import assert from "node:assert/strict";
import { test } from "node:test";
import { imagePatch, likelySlots, slotsOf } from "./build.ts";
import { cellText, sortKey } from "./cells.ts";
import { isEvicted, lossesOf } from "./drain.ts";
import { compare } from "./format.ts";
import { KINDS } from "./resources.ts";
import { ruleSheets } from "./rules.ts";

test("sizes, durations and numbers sort by value", () => {
  for (const line of ["<none> 500Mi 2Gi 10Gi", "5s 90s 4m25s 5m 2d", "500m 1 1.5 10", "node-2 node-10", "2/9 2/10 10/10"]) {
    const texts = line.split(" ").reverse();
    const key = sortKey(texts);
    assert.equal(texts.sort((a, b) => compare(key(a), key(b))).join(" "), line);
  }
});

test("only the times that keep growing advance", () => {
  for (const [column, status, cell, expected] of [
    [{ name: "Duration" }, "Running", "100s", "2m40s"],
    [{ name: "Duration" }, "Complete", "100s", "100s"],
    [{ name: "Last Schedule" }, "", "30m", "31m"],
    [{ name: "Last Schedule" }, "", "<none>", "<none>"],
    [{ name: "Synced", type: "date" }, "", "0s", "60s"],
    [{ name: "CPU" }, "Running", "30m", "30m"],
  ]) {
    assert.equal(cellText([{ name: "Status" }, column], { cells: [status, cell], received: 0 }, 1, 60_000), expected);
  }
});

const workload = (name, images) => ({
  metadata: { name },
  spec: { template: { spec: { containers: Object.entries(images).map(([name, image]) => ({ name, image })) } } },
});

test("a build matches by workload, image and container, and a tie has no winner", () => {
  const slots = slotsOf([
    ["Deployment", [workload("web", { main: "team/web@sha256:0", log: "shipper:1" }), workload("canary", { web: "web:2" })]],
    ["StatefulSet", [workload("db", { store: "host:5000/sql:1", log: "shipper:1" })]],
    ["ReplicaSet", [workload("old", { old: "old:1" })]],
  ]);
  for (const [name, expected] of Object.entries({
    web: "web/main",
    sql: "db/store",
    store: "db/store",
    shipper: "web/log db/log",
    db: "db/log db/store",
    old: "",
  })) {
    assert.equal(
      likelySlots(slots, name)
        .map((slot) => `${slot.workload}/${slot.container}`)
        .join(" "),
      expected,
      name,
    );
  }
});

test("an image patch names one existing container", () => {
  const cron = (images) => ({ metadata: { name: "cron" }, spec: { jobTemplate: { spec: workload("", images).spec } } });
  const current = cron({ a: "a:1", b: "b:1" });
  const [slot] = slotsOf([["CronJob", [current]]]);
  assert.deepEqual(imagePatch(current, slot, "a:2"), { spec: cron({ a: "a:2" }).spec });
  assert.throws(() => imagePatch(cron({ b: "b:1" }), slot, "a:2"), /no longer exists/);
});

test("a drain spares DaemonSets, and names what is lost", () => {
  for (const [kind, phase, volumes, expected] of [
    ["ReplicaSet", "Running", [], [true, 0]],
    ["ReplicaSet", "Running", [{ emptyDir: {} }], [true, 1]],
    ["DaemonSet", "Running", [], [false, 0]],
    [undefined, "Running", [{ emptyDir: {} }], [true, 2]],
    [undefined, "Failed", [{ emptyDir: {} }], [true, 0]],
  ]) {
    const pod = { metadata: { ownerReferences: kind && [{ kind, controller: true }] }, spec: { volumes }, status: { phase } };
    assert.deepEqual([isEvicted(pod), lossesOf(pod).length], expected);
  }
});

test("a policy's empty rule allows everything, no rule nothing, and an unlisted type has no effect", () => {
  const sheets = (spec) => ruleSheets(KINDS.NetworkPolicy, { spec: { policyTypes: ["Ingress"], ...spec } });
  assert.deepEqual(sheets({ ingress: [{}] })[0].rows, [["Anywhere", "All ports"]]);
  const [ingress, egress] = sheets({ egress: [{}] });
  assert.match(ingress.note, /allows no connections to all Pods/);
  assert.match(egress.note, /does not restrict/);
  assert.deepEqual(egress.rows, []);
});
