// A context is one lasting object.

const assert = require("node:assert/strict");
const vm = require("node:vm");

const box = vm.createContext({ count: 0 });
const run = (source) => vm.runInContext(source, box);

const increment = run("() => ++count");
box.count = 10;
assert.equal(increment(), 11);
assert.equal(run("count"), 11);

run(
  "var declared = 1, count; let lexical = 2; function named() {} implicit = 3",
);
assert.deepEqual(Object.keys(box).sort(), [
  "count",
  "declared",
  "implicit",
  "named",
]);
assert.equal(run("lexical + count"), 13);
run("delete implicit");
assert.equal("implicit" in box, false);
assert.equal(run("typeof implicit + typeof process"), "undefinedundefined");
assert.throws(() => run("implicit"), { name: "ReferenceError" });
assert.throws(() => run("'use strict'; implicit = 1"), {
  name: "ReferenceError",
});

assert.equal(run("Array"), run("[].constructor"));
assert.notEqual(run("Array"), Array);
box.window = box;
assert.ok(
  run("window === this && this === globalThis && window.Array === Array"),
);
Object.defineProperty(box, "fixed", { value: 1 });
assert.equal(run("fixed = 2; fixed"), 1);
assert.equal(run("(1234.5).toLocaleString('en-US')"), "1,234.5");

const answers = new Proxy(
  {},
  { get: (_, key) => (key === "a" ? 7 : undefined) },
);
assert.equal(vm.runInNewContext("a", answers), 7);

assert.throws(
  () =>
    vm.runInContext(
      "\nthrow Object.assign(new TypeError('text'), { code: 7 })",
      box,
      "a.js",
    ),
  { code: 7, stack: /TypeError: text\n +at .*a\.js:2:/ },
);
assert.throws(() => new vm.Script("("), SyntaxError);
const options = { parsingContext: box, contextExtensions: [{ b: 2 }] };
assert.equal(vm.compileFunction("return a + b + count", ["a"], options)(1), 14);

run("(async () => { await 0; result = 42 })()").then(() => {
  assert.equal(box.result, 42);
  console.log("ok");
});
