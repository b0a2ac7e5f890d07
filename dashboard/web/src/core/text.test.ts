import assert from "node:assert/strict";
import { test } from "node:test";
import { parse, print } from "../vendor/yaml.ts";
import { diff } from "./diff.ts";
import { number, percent, quantity, visible } from "./format.ts";
import { advance, identify, LINES_MAX, merge, splitMatches } from "./logs.ts";
import { conceal, conflicts, editPatch, mergePatch, nameFromFile, objectsOf, sameObject } from "./manifest.ts";

test("a diff has the changed lines and three lines around them", () => {
  const show = (before, after) =>
    diff([...before].join("\n"), [...after].join("\n"))
      .map(({ kind, text }) => ({ added: "+", removed: "-", gap: "…", same: "" })[kind] + text)
      .join(" ");
  assert.equal(show("abc", "abc"), "");
  assert.equal(show("", "ab"), "+a +b");
  assert.equal(show("aa", "a"), "a -a");
  assert.equal(show("abcd", "xbdy"), "-a +x b -c d +y");
  assert.equal(show("abcdefghijk", "abcdeXghijk"), "… c d e -f +X g h i …");
});

test("tiny amounts have no exponent", () => {
  assert.deepEqual([0, 1.3e-11, 0.001, 0.134].map(percent), ["0%", "<0.1%", "0.1%", "13.4%"]);
  assert.equal(number(1e-9), "<0.001");
});

test("a merge patch has only the edited fields", () => {
  const before = { spec: { replicas: 1, list: [1, 2], gone: "x", same: { a: 1 } } };
  assert.equal(mergePatch(before, structuredClone(before)), undefined);
  assert.deepEqual(mergePatch(before, { spec: { replicas: 0, list: [1], same: { a: 1 }, constructor: "y" } }), {
    spec: { replicas: 0, list: [1], gone: null, constructor: "y" },
  });
});

test("removing the last visible annotation leaves the hidden one", () => {
  for (const metadata of [{}, { annotations: null }, { annotations: {} }]) {
    assert.deepEqual(editPatch({ metadata: { annotations: { a: "1" } } }, { metadata }), {
      metadata: { annotations: { a: null } },
    });
    assert.deepEqual(editPatch({ metadata: {} }, { metadata }), {});
  }
});

test("an edit conflicts only with newer changes to the fields that it writes", () => {
  const base = { spec: { list: [{ a: 1, b: 2 }], size: 1 } };
  for (const [patch, current, expected] of [
    [{ list: [] }, { list: [{ b: 2, a: 1 }], size: 2 }, []],
    [{ list: [] }, { list: [{ a: 1, b: 3 }], size: 1 }, ["spec.list"]],
    [{ size: null }, { size: 2 }, ["spec.size"]],
    [{ map: { a: 1 } }, { map: { b: 1 } }, []],
    [{ map: { a: 1 } }, { map: { a: 2 } }, ["spec.map.a"]],
  ]) {
    assert.deepEqual(conflicts({ spec: patch }, base, { spec: current }), expected, JSON.stringify([patch, current]));
  }
});

test("an integer that would be rounded is refused", () => {
  const read = (number) => objectsOf(parse(`{apiVersion: v1, kind: A, metadata: {name: a}, spec: {ids: [${number}]}}`));
  for (const number of ["9007199254740993", "-9007199254740993", ".inf"]) assert.throws(() => read(number), /`spec.ids.0`/);
  assert.deepEqual(read('9007199254740991, 0.5, "9007199254740993"')[0].spec.ids, [2 ** 53 - 1, 0.5, "9007199254740993"]);
});

test("an object is the same in each version of its group", () => {
  const object = (apiVersion, namespace = "a") => ({ apiVersion, kind: "A", metadata: { name: "a", namespace } });
  const others = [object("x/v2"), object("y/v1"), object("v1"), object("x/v1", "b")];
  assert.deepEqual(
    others.map((other) => sameObject(object("x/v1"), other)),
    [true, false, false, false],
  );
});

test("a concealed Secret has none of its values", () => {
  const annotations = { "kubectl.kubernetes.io/last-applied-configuration": "hunter2" };
  const secret = {
    apiVersion: "v1",
    kind: "Secret",
    metadata: { annotations },
    data: { a: "hunter2", b: "hunter2" },
    stringData: { c: "hunter2" },
  };
  const concealed = conceal(secret, { data: { a: "hunter2", b: "earlier" } });
  assert.doesNotMatch(JSON.stringify(concealed), /hunter2/);
  assert.deepEqual(concealed.data, { a: "(hidden)", b: "(hidden, changed)" });
});

test("YAML keeps strings that look like other types", () => {
  const value = {
    strings: ["yes", "on", "y", "0644", "1e3", "12:30", "2026-01-01T00:00:00Z", "", "null", "a\nb\n", "\u001b[31m"],
    "<<": "x",
  };
  assert.deepEqual(parse(print(value)), [value]);
  assert.deepEqual(parse("mode: 0644\nday: 2026-01-01\n---\n---\nat: 12:30"), [
    { mode: 420, day: "2026-01-01" },
    { at: "12:30" },
  ]);
  assert.throws(() => parse("a: 1\n  b: [\n"), /line \d/);
});

test("a manifest's faults are named", () => {
  assert.throws(() => objectsOf(["text"]), /not a Kubernetes object/);
  assert.throws(
    () => objectsOf([{ kind: "List", items: [{ apiVersion: "v1", kind: "Pod", metadata: { name: "a" } }, { kind: "Pod" }] }]),
    /Document 2 .* apiVersion and metadata.name/,
  );
  assert.deepEqual(["My_App.WASM", "2048.wasm", "a.b-.wasm"].map(nameFromFile), ["my-app", "app", "a-b"]);
});

test("control characters and direction overrides become visible", () => {
  assert.equal(visible("\u001b[1;31mred\u001b[0m\t\u001b]0;title\u0007\r\u202e<b>"), "red\t\\x1b]0;title\\x07\\x0d\\u202e<b>");
});

test("log lines merge by time, once each, up to the limit", () => {
  const lines = (received, ...fractions) =>
    identify(
      fractions.map((text) => ({ time: `2026-01-01T00:00:00${text}Z`, text })),
      received,
    );
  const first = lines(0, ".5", ".51");
  assert.deepEqual(
    merge(merge([], first), [...first, ...lines(2, "", ".500000001")]).map(({ text }) => text),
    ["", ".5", ".500000001", ".51"],
  );
  const many = merge([], lines(0, ...Array(LINES_MAX).fill(""), ".9"));
  assert.deepEqual([many.length, many.at(-1).text], [LINES_MAX, ".9"]);
  assert.deepEqual(splitMatches("a.(B ax(b", ".(b"), ["a", ".(B", " ax(b"]);
});

test("quantities", () => {
  assert.deepEqual(["250m", "2", "1Ki", "1e3", "2E", "junk", undefined].map(quantity), [0.25, 2, 1024, 1000, 2e18, 0, 0]);
});

test("a repeated search goes back once for a node that returns", () => {
  let cursor = advance(undefined, "1", []);
  const starts = [["far"], ["far"], [], ["far"], [], []].map((absent, round) => {
    cursor = advance(cursor, String(round + 2), absent);
    return cursor.time;
  });
  assert.deepEqual(starts, ["2", "3", "1", "5", "1", "7"]);
});
