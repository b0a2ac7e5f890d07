// Edits of `events` and `stream`.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const events = `${builtin}/events.js`;

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason: "The handler of `captureRejections` gets the event.",
    test: "events.js",
    file: events,
    replace: [
      ["Symbol('events.captureRejection')", "Symbol.for('nodejs.rejection')"],
      [/_addCaptureRejection\(this, result/g, "$&, arguments"],
      ["_addCaptureRejection(emitter, promise", "$&, event"],
      ["rejectionHandler.call(emitter, err", "$&, ...event"],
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
    reason: "An `EventTarget` ignored the errors of its listeners.",
    test: "events.js",
    file: events,
    replace: [hooks("web"), [/\/\/ Swallow errors.*/, "dhow.rethrow(e);"]],
  },
];
