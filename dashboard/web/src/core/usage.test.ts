import assert from "node:assert/strict";
import { test } from "node:test";
import { usageOf } from "./usage.ts";

const usage = (text) =>
  usageOf({ metadata: { name: "data", annotations: { "dhow.dev/usage": text } }, status: { capacity: { storage: "2Ki" } } });

test("a claim's usage is measured against its capacity, and invalid times are left out", () => {
  assert.deepEqual(usage('{"bytes":5,"limit":9,"fullSince":"1970-01-01T00:00:01Z","refusedAt":7}'), {
    bytes: 5,
    capacity: 2048,
    enforced: true,
    fullSince: 1000,
    refusedAt: undefined,
  });
  assert.equal(usage('{"bytes":0}').enforced, false);
});

test("a missing or invalid annotation gives no usage", () => {
  for (const text of [undefined, "", "{", "null", "7", "{}", '{"bytes":"1"}', '{"bytes":-1}', '{"bytes":1e999}']) {
    assert.equal(usage(text), undefined, text);
  }
});
