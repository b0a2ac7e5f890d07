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
    reason: "An `EventTarget` ignored the errors of its listeners.",
    test: "events.js",
    file: events,
    replace: [
      [/\/\/ Swallow errors.*/, "process.nextTick(() => { throw e; });"],
    ],
  },
  {
    reason: "The error of an aborted stream lacked its cause.",
    test: "events.js",
    file: `${builtin}/internal/streams/add-abort-signal.js`,
    replace: [[/undefined, \{ cause: signal\.reason \}/g, "signal.reason"]],
  },
];
