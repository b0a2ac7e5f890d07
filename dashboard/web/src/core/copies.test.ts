import assert from "node:assert/strict";
import { test } from "node:test";
import { copiesOf } from "./copies.ts";

test("each member of a volume gets its state", () => {
  const annotations = {
    "dhow.dev/replication": JSON.stringify({ primary: "a", members: ["a", "b", "c", "d", "e", "f"], inSync: ["a", "b", "f"] }),
    "dhow.dev/replication-reports": JSON.stringify({
      a: { copies: { c: { rebuildPercent: 0 } }, silent: ["f"] },
      d: { fault: "disk full" },
    }),
  };
  const shown = copiesOf({ name: "v", annotations }).map(({ health, detail }) => [health.label, detail]);
  assert.deepEqual(shown, [
    ["Primary", undefined],
    ["In sync", undefined],
    ["Rebuilding", "0%"],
    ["Failed", "disk full"],
    ["Stale", undefined],
    ["Not responding", undefined],
  ]);
});

test("a volume without a valid record has no copies", () => {
  for (const record of [undefined, "", "null", "{}", "["]) {
    assert.deepEqual(copiesOf({ name: "v", annotations: { "dhow.dev/replication": record } }), []);
  }
});
