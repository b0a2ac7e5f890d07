// Edits of `events` and `stream`.

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const events = `${builtin}/events.js`;

/** Handles the usual events without the object `arguments`, which is costly. */
const EMIT = `function emit(type, ...args) {
  if (type === 'error' || this._captureRejections) return emitAny.call(this, type, ...args);
  const listeners = this._events?.[type];
  if (listeners === undefined) return false;
  if (typeof listeners === 'function') listeners.apply(this, args);
  else for (let copy = listeners.slice(), i = 0; i < copy.length; i++) copy[i].apply(this, args);
  return true;
};`;

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "`captureRejections` is decided when an emitter is made, so that `emit` can be cheap. Its handler gets the event.",
    test: "events.js",
    file: events,
    replace: [
      ["function emit(type)", `${EMIT} function emitAny(type)`],
      [
        "this._captureRejections = false",
        "this._captureRejections = EventEmitter.captureRejections",
      ],
      ["Symbol('events.captureRejection')", "Symbol.for('nodejs.rejection')"],
      [/_addCaptureRejection\(this, result/g, "$&, arguments"],
      ["_addCaptureRejection(emitter, promise", "$&, event"],
      ["rejectionHandler.call(emitter, err", "$&, ...event"],
    ],
  },
  {
    reason:
      "`once` took a socket of `ws` for an `EventTarget`, and an abort did not give an `AbortError`.",
    test: "events.js",
    file: events,
    replace: [
      [
        "if (emitter && typeof emitter.addEventListener === 'function'",
        "$& && !emitter.on",
      ],
      [
        /(reject|errorHandler)\(signal\.reason\)/g,
        "$1(new AbortError(signal.reason))",
      ],
      [
        /^/,
        "import { AbortError } from '__wasm_rquickjs_builtin/internal/errors';",
      ],
    ],
  },
  {
    reason:
      "In Node.js 22, `read()` returns all buffered bytes, not only the first chunk.",
    test: "events.js",
    file: "deno_node/polyfills/internal/streams/readable.js",
    replace: [[/\/\/ Fast path for buffers\.[^}]*\}/, ""]],
  },
  {
    reason:
      "In Node.js 22, `pipeline` reports a closed destination to its callback. Throwing would end a server whose client has left.",
    test: "events.js",
    file: "deno_node/polyfills/internal/streams/pipeline.js",
    replace: [["throw new ERR_STREAM_UNABLE_TO_PIPE();", ""]],
  },
  {
    reason: "A stream presets the names of its events, which only helps V8.",
    test: "events.js",
    file: events,
    replace: [
      [
        "if (this._events === undefined ||",
        "$& !Object.hasOwn(this, '_eventsCount') ||",
      ],
    ],
  },
  {
    reason: "An `EventTarget` ignored the errors of its listeners.",
    test: "events.js",
    file: events,
    replace: [
      [/\/\/ Swallow errors.*/, "process.nextTick(() => { throw e; });"],
    ],
  },
];
