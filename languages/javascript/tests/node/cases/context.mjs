// `AsyncLocalStorage` keeps concurrent tasks apart, through each kind of callback.

import assert from "node:assert/strict";
import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import { scheduler } from "node:timers/promises";
import "node:worker_threads";
import zlib from "node:zlib";

const storage = new AsyncLocalStorage();
const file = new URL(import.meta.url);
const server = net
  .createServer((socket) => socket.end("x"))
  .listen(0, "127.0.0.1");
await once(server, "listening");
const elsewhere = (callback) => storage.run("other", callback);

for (const schedule of [
  process.nextTick,
  queueMicrotask,
  setImmediate,
  setTimeout,
  (done) => elsewhere(() => scheduler.wait(1)).then(done),
  (done) => Promise.reject().catch(done),
  async (done) => done(await elsewhere(() => scheduler.yield())),
  // biome-ignore lint/suspicious/noThenProperty: query builders are such objects
  async (done) => await { then: done },
  (done) => fs.readFile(file, done),
  (done) => fs.createReadStream(file).on("end", done).resume(),
  (done) => zlib.gzip("x", done),
  (done) => crypto.randomBytes(1, done),
  (done) => net.connect(server.address().port, "127.0.0.1").on("data", done),
  (done) => elsewhere(AsyncResource.bind(done)),
  (done) => elsewhere(AsyncLocalStorage.bind(done)),
]) {
  const seen = (store) =>
    new Promise((resolve) =>
      storage.run(store, schedule, () => resolve(storage.getStore())),
    );
  assert.deepEqual(
    await Promise.all([1, 2].map(seen)),
    [1, 2],
    String(schedule),
  );
  assert.equal(storage.getStore(), undefined);
}
server.close();

setImmediate(() => storage.enterWith("leaked"));
assert.equal(
  await new Promise((resolve) =>
    setImmediate(() => resolve(storage.getStore())),
  ),
  undefined,
);
storage.run(1, () => {
  storage.exit(() => assert.equal(storage.getStore(), undefined));
  new AsyncLocalStorage().run(2, () => assert.equal(storage.getStore(), 1));
  storage.disable();
  assert.equal(storage.getStore(), undefined);
});

console.log("ok");
