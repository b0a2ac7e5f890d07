import assert from "node:assert/strict";
import { test } from "node:test";
import { edgeHealth, knownRequests } from "./outcomes.ts";

test("an edge is green only if its requests are known to succeed", () => {
  for (const [rates, expected] of [
    [{}, "idle Idle"],
    [{ connections: 3 }, "busy Errors unknown"],
    [{ requests: 0, errors: 0, bytes: 90 }, "busy Errors unknown"],
    [{ requests: 10, errors: 0 }, "ok Active"],
    [{ requests: 10, errors: 2 }, "warn 20% errors"],
    [{ requests: 99, errors: 0, abandoned: 1 }, "ok Active"],
    [{ requests: 0, errors: 0, abandoned: 5 }, "busy 100% abandoned"],
    [{ requests: 10, errors: 2, abandoned: 10 }, "warn 20% errors, 50% abandoned"],
    [{ requests: 10, errors: 10 }, "bad 100% errors"],
    [{ requests: 1, errors: 1, proxyErrors: ["502"] as string[] }, "warn Proxy errors"],
  ] as const) {
    const { tone, label } = edgeHealth({ source: "a", destination: "b", connections: 0, bytes: 0, denied: [], ...rates });
    assert.equal(`${tone} ${label}`, expected);
  }
});

test("traffic that was not measured is not a rate of zero", () => {
  assert.deepEqual(knownRequests({ requests: [null, 0, 0, 5], unmeasured: [0, 0, 1, 1] }), [null, 0, null, 5]);
});
