// Deep recursion, JSON, maps, legacy features of V8, and stack traces.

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
  return [site.getFunctionName(), site.getFileName()];
}
const caller = () => [...capture(capture)];
assert.deepEqual(capture(), ["capture", __filename]);
assert.deepEqual(caller(), ["caller", __filename]);
assert.match(
  new TypeError("text").stack,
  /^TypeError: text\n {4}at .*engine\.js:\d+:\d+/,
);

assert.equal(String(Math.abs), "function abs() { [native code] }");

console.log("ok");
