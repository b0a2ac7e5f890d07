import assert from "node:assert/strict";
import { test } from "node:test";
import { allowingPolicy, denialProblem, draftPorts, portsText, recentDenials } from "./denial.ts";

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
