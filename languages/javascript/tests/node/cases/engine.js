// Deep recursion, JSON, maps, legacy features of V8, dates, and stack traces.

const assert = require("node:assert/strict");

const nested = (depth, open = "[", close = "]") =>
  `${open.repeat(depth)}1${close.repeat(depth)}`;
const wrapped = (first, wrap) =>
  Array.from({ length: 60_000 }).reduce(wrap, first);
const deep = JSON.parse(nested(50_000));
const recurse = () => recurse() + 1;
const map = () => [0].map(map);
const replace = () => "a".replace(/a/, replace);
function* delegate() {
  yield* delegate();
}

for (const overflow of [
  recurse,
  map,
  replace,
  () => [...delegate()],
  () => JSON.stringify(deep),
  () => JSON.stringify(JSON.parse(nested(20_000, '{"a":', "}"))),
  () => JSON.parse(nested(50_000), (_, value) => value),
  () => deep.flat(Infinity),
  () => String(deep),
  () => new Function(nested(50_000, "(", ")")),
  () => wrapped({}, (inner) => new Proxy(inner, {})).missing,
])
  assert.throws(
    overflow,
    {
      name: "RangeError",
      stack: /^RangeError: Maximum call stack size exceeded\n +at /,
    },
    String(overflow),
  );
assert.throws(() => new RegExp(nested(50_000, "(", ")")), SyntaxError);
assert(/^(?:a|b)*$/.test("ab".repeat(20_000)));
const count = (depth) => (depth === 0 ? 0 : count(depth - 1) + 1);
assert.equal(count(3000), 3000);

for (const text of [
  "1",
  "[]",
  "{}",
  '[[],{},[1,{"a":[null]}],"b"]',
  '{"1":{},"__proto__":[true],"":2}',
  nested(1000),
])
  assert.equal(JSON.stringify(JSON.parse(` ${text} `)), text);
assert.deepEqual(JSON.parse('{"a":[[1]],"a":{"b":2}}'), { a: { b: 2 } });
for (const text of [
  "",
  "[",
  "[1,]",
  "[,1]",
  "[1 2]",
  "[1}",
  "{]",
  "[]]",
  '{"a"}',
  '{"a":}',
  '{"a":1,}',
  "{a:1}",
  "[[][]]",
])
  assert.throws(() => JSON.parse(text), SyntaxError, text);
const cycle = [];
cycle.push(cycle);
assert.throws(
  () => JSON.stringify(cycle),
  /Converting circular structure to JSON/,
);

const half = "x".repeat(10_000);
assert(new Set(["x".repeat(20_000)]).has(half + half));

/(\d)(x)?(ä€)/.test("a1ä€b");
/none/.test("");
const parts = ["$1", "$2", "$4", "$&", "$+", "$`", "$'", "input"].map(
  (name) => RegExp[name],
);
assert.deepEqual(parts, ["1", "", "", "1ä€", "ä€", "a", "b", "a1ä€b"]);
assert.equal(
  ["b1", "a1", "b2", "a2"].sort((a, b) => (a[0] > b[0] ? 1 : -1)).join(),
  "a2,a1,b2,b1",
);
assert.equal(
  ["b1", "a1", "b2", "a2"]
    .sort((a, b) => a.charCodeAt() - b.charCodeAt())
    .join(),
  "a1,a2,b1,b2",
);

Object.create(Error.prototype).stack = undefined;
function capture(above) {
  const { prepareStackTrace } = Error;
  const holder = {};
  Error.prepareStackTrace = (_, sites) => sites;
  Error.captureStackTrace(holder, above);
  const [site] = holder.stack;
  Error.prepareStackTrace = prepareStackTrace;
  // As `source-map-support` does.
  const { getFunctionName, getFileName } = Object.getPrototypeOf(site);
  return [getFunctionName.call(site), getFileName.call(site)];
}
const caller = () => [...capture(capture)];
assert.deepEqual(capture(), ["capture", __filename]);
assert.deepEqual(caller(), ["caller", __filename]);
assert.match(
  new TypeError("text").stack,
  /^TypeError: text\n {4}at .*engine\.js:\d+:\d+/,
);

process.env.TZ = "UTC";
for (const [text, expected] of Object.entries({
  "2026-03-32 10:00": null,
  "0000-00-00 00:00:00": null,
  "2026-13-01": null,
  "2026-03-01 10:60": null,
  "2026-03-01T24:00:01Z": null,
  "13/13/2026": null,
  "1 March 2026 13:00 PM": null,
  "2026-03-01 10:00 or so": null,
  "2026-02-30": "2026-03-02T00:00:00.000Z",
  "2026-03-01 10:00:01.5+02": "2026-03-01T08:00:01.500Z",
  "2026-03-01T10:00:00.123456-0130": "2026-03-01T11:30:00.123Z",
  "3/1/26, 12:05:00\u202fAM": "2026-03-01T00:05:00.000Z",
  "Sunday, 01-Mar-99 10:00:00 EST": "1999-03-01T15:00:00.000Z",
  "Sun Mar 01 2026 10:00:00 GMT+0100 (CET)": "2026-03-01T09:00:00.000Z",
  "-000001-03-01": "-000001-03-01T00:00:00.000Z",
}))
  assert.equal(new Date(text).toJSON(), expected, text);

assert.equal(String(Math.abs), "function abs() { [native code] }");

/** Leaves a `for await` in one way, and returns the order of what happened. */
async function leave(way, close) {
  const steps = [];
  const iterator = {
    next: async () => ({ value: 1 }),
    return: close?.bind(null, steps),
  };
  const loop = async () => {
    outer: for (const _ of [1])
      for await (const value of { [Symbol.asyncIterator]: () => iterator }) {
        if (steps.push("body") === 1) continue;
        if (way === "throw") throw "thrown";
        if (way === "return") return value;
        if (way === "break") break;
        continue outer;
      }
  };
  steps.push(await loop().catch(String));
  return steps.slice(2).join();
}

(async () => {
  const close = async (steps) => {
    await new Promise(setImmediate);
    return { value: steps.push("closed") };
  };
  for (const [way, closer, expected] of [
    ["throw", close, "closed,thrown"],
    ["throw", () => Promise.reject("ignored"), "thrown"],
    ["throw", assert.fail, "thrown"],
    ["throw", undefined, "thrown"],
    ["return", close, "closed,1"],
    ["break", close, "closed,"],
    ["continue", close, "closed,"],
  ])
    assert.equal(await leave(way, closer), expected, way);
  console.log("ok");
})();
