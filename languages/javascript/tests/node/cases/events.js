// Event emitters and streams.

const assert = require("node:assert/strict");
const { createHash } = require("node:crypto");
const EventEmitter = require("node:events");
const { Readable } = require("node:stream");
const { text } = require("node:stream/consumers");
const { dial, run, serve } = require("./support/sockets.js");

const { once } = EventEmitter;

run({
  async "captured rejections"() {
    EventEmitter.captureRejections = true;
    const server = serve(() => Promise.reject(new Error("failed")));
    EventEmitter.captureRejections = false;
    await dial(await server, "GET / HTTP/1.0\r\n\r\n").until("HTTP/1.1 500");
  },

  async "an emitter that also looks like a target"() {
    const emitter = Object.assign(new EventEmitter(), {
      addEventListener: assert.fail,
    });
    setImmediate(() => emitter.emit("a", 1, 2));
    assert.deepEqual(await once(emitter, "a"), [1, 2]);
  },

  async aborts() {
    const signal = AbortSignal.abort("why");
    const error = { code: "ABORT_ERR", cause: "why" };
    await assert.rejects(once(new EventEmitter(), "a", { signal }), error);
    await assert.rejects(once(new Readable({ signal }), "end"), error);
  },

  async "an error in the listener of a target"() {
    const target = new EventTarget();
    target.addEventListener("a", () => assert.fail("failed"));
    target.dispatchEvent(new Event("a"));
    assert.equal(
      (await once(process, "uncaughtException"))[0].message,
      "failed",
    );
  },

  async "a hash becomes a stream when it is used as one"() {
    const hash = createHash("md5");
    assert.ok(!Object.hasOwn(hash, "_readableState"));
    Readable.from(["a"]).pipe(hash);
    assert.equal(
      await text(hash.setEncoding("hex")),
      "0cc175b9c0f1b6a831c399e269772661",
    );
  },
});
