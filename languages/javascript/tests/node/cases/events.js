// Event emitters and streams.

const assert = require("node:assert/strict");
const { createHash } = require("node:crypto");
const EventEmitter = require("node:events");
const { Readable, Writable } = require("node:stream");
const { text } = require("node:stream/consumers");
const { finished, pipeline } = require("node:stream/promises");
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

  async "`on` yields what it has, then the error"() {
    const emitter = new EventEmitter();
    const events = EventEmitter.on(emitter, "a");
    emitter.emit("a", 1);
    emitter.emit("error", new Error("failed"));
    assert.deepEqual((await events.next()).value, [1]);
    await assert.rejects(events.next(), /failed/);
    assert.ok((await events.next()).done);
    assert.deepEqual(emitter.eventNames(), []);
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

  async "`read` returns all bytes"() {
    const stream = new Readable({ read() {} });
    stream.push("a");
    stream.push("b");
    assert.equal(`${stream.read()}`, "ab");
    // Node.js itself lists unused names, depending on its version.
    if (process.platform === "wasi")
      assert.deepEqual(stream.on("end", assert.fail).eventNames(), ["end"]);
  },

  async "a destroyed stream does not finish, and fails a pipeline"() {
    const stream = new Writable({ write: (_, __, done) => done() });
    stream.on("finish", assert.fail).end().destroy();
    await once(stream, "close");
    const gone = new Writable().destroy();
    await once(gone, "close");
    await assert.rejects(pipeline(Readable.from(["a"]), gone), {
      code: "ERR_STREAM_PREMATURE_CLOSE",
    });
  },

  async "an operator reports the error of its stream, and releases it"() {
    const failing = Readable.from([1, 2, 3]);
    await assert.rejects(
      failing.map(() => failing.emit("error", new Error("failed"))).toArray(),
      /failed/,
    );
    const found = Readable.from([1, 2, 3]);
    assert.ok(await found.some((it) => it === 1));
    await new Promise(setImmediate);
    assert.ok(found.destroyed);
  },

  async "`finished` follows a web stream"() {
    const stream = new ReadableStream();
    const ended = finished(stream);
    stream.cancel();
    await ended;
    const broken = new WritableStream({
      start: () => Promise.reject(new Error("failed")),
    });
    await assert.rejects(finished(broken), /failed/);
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
