// The order of callbacks, timers, and the events of `process`. `../commands.json` has the ways to exit.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const timers = require("node:timers/promises");
const { promisify } = require("node:util");

const log = [];
const note = (entry) => () => log.push(entry);

async function order() {
  for (const name of "ab")
    setImmediate(() => {
      Promise.resolve().then(note(`${name} job`));
      process.nextTick(note(`${name} tick`));
    });
  clearImmediate(setImmediate(assert.fail));
  await timers.setImmediate();
  assert.deepEqual(log.splice(0), ["a tick", "a job", "b tick", "b job"]);

  const indexes = [...Array(60).keys()];
  const timeouts = indexes.map((index) => setTimeout(note(index), 2));
  for (const index of indexes)
    if (index % 3 === 2)
      clearTimeout(index % 2 ? timeouts[index] : +timeouts[index]);
  timeouts[0].refresh();
  await promisify(setTimeout)(2);
  assert.deepEqual(log.splice(0), [
    ...indexes.slice(1).filter((index) => index % 3 !== 2),
    0,
  ]);
  timeouts[1].refresh();
  timeouts[2].refresh();
  await timers.setTimeout(2);
  assert.deepEqual(log.splice(0), [1]);

  // Immediates do not starve timeouts.
  setTimeout(note("due"), 2);
  while (!log.pop()) await timers.setImmediate();
}

async function aborts() {
  const controller = new AbortController();
  const { signal } = controller;
  const long = assert.rejects(timers.setTimeout(1e6, 0, { signal }), {
    name: "AbortError",
    cause: "why",
  });
  await assert.rejects(async () => {
    for await (const _ of timers.setInterval(1, 0, { signal }))
      controller.abort("why");
  }, /AbortError/);
  await long;
}

async function events() {
  const error = new Error("thrown");
  for (const schedule of [
    process.nextTick,
    queueMicrotask,
    setImmediate,
    setTimeout,
  ]) {
    schedule(() => assert.fail(error));
    assert.deepEqual(await once(process, "uncaughtException"), [
      error,
      "uncaughtException",
    ]);
  }
  Promise.reject(error);
  assert.deepEqual(await once(process, "uncaughtException"), [
    error,
    "unhandledRejection",
  ]);
  const signalled = once(process, "SIGTERM");
  assert.equal(process.kill(process.pid), true);
  assert.deepEqual(await signalled, ["SIGTERM", 15]);
}

async function main() {
  const interval = setInterval(assert.fail, 1e6);
  for (const test of [order, aborts, events]) await test();
  interval.unref();
  await once(process, "beforeExit");
  await timers.setTimeout(1);
  await once(process, "beforeExit");
  process.on("exit", () => console.log("ok"));
}

assert.equal(require("node:timers").promises, timers);
assert.equal(require.main, module);
main();
