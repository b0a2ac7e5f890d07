import assert from "node:assert/strict";
import { execFile, spawnSync } from "node:child_process";
import fs from "node:fs";
import { test } from "node:test";
import { promisify } from "node:util";
import { apply, check } from "../../node/runtime/make/edit.mjs";

test("an edit must match exactly once, unless it is global", () => {
  const edit = (old) => apply("a b b", { replace: [[old, "x"]] });
  assert.deepEqual(["a", /a/, /b/g].map(edit), ["x b b", "x b b", "a x x"]);
  for (const old of ["b", /b/, "c", /c/, /c/g])
    assert.throws(() => edit(old), /matches [02] times/);
});

test("an edit may insert calls and imports, but no logic", () => {
  const insert = (text) => () => check({ replace: [["a", text]] });
  for (const text of [
    "",
    "$& return f(a, 'if so?');",
    "import { a } from 'b';",
    "Symbol.for('a')",
  ])
    assert.doesNotThrow(insert(text), text);
  for (const text of [
    "if (false)",
    "$& && a",
    "a ? b : c",
    "() => a",
    "get() { a }",
    "a.or_else(|| b)",
    "f();".repeat(50),
  ])
    assert.throws(insert(text), /holds logic/, text);
});

test("each edit has a reason, no logic, and a case unless only the build needs it", async () => {
  const cases = fs.readdirSync("tests/node/cases");
  for (const file of fs.readdirSync("node/runtime/edits"))
    for (const edit of (await import(`../../node/runtime/edits/${file}`))
      .default) {
      check(edit);
      assert.ok(edit.reason, edit.file);
      assert.ok(
        file === "build.mjs" || cases.includes(edit.test),
        `${file}: ${edit.reason}`,
      );
    }
});

test("builders take turns, also after one was killed", async () => {
  const script = (task) => [
    "-e",
    `import("./node/runtime/make/build.mjs").then((it) => it.exclusively("builders", async () => { ${task} }))`,
  ];
  assert.equal(
    spawnSync("node", script("process.kill(process.pid, 9)")).signal,
    "SIGKILL",
  );
  const turn = script(
    'fs.appendFileSync("turns", "("); await timers.promises.setTimeout(300); fs.appendFileSync("turns", ")")',
  );
  await Promise.all([1, 2, 3].map(() => promisify(execFile)("node", turn)));
  assert.equal(fs.readFileSync("turns", "utf8"), "()()()");
});
