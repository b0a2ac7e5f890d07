// Upstream's streams are a port of a much older Node.js.

import Stream from "ext:deno_node/stream.ts";
import "../web/streams.js";

export const {
  _isArrayBufferView,
  _isUint8Array,
  _uint8ArrayToBuffer,
  addAbortSignal,
  compose,
  Duplex,
  destroy,
  duplexPair,
  finished,
  getDefaultHighWaterMark,
  isDestroyed,
  isDisturbed,
  isErrored,
  isReadable,
  isWritable,
  PassThrough,
  pipeline,
  promises,
  Readable,
  setDefaultHighWaterMark,
  Transform,
  Writable,
} = Stream;
export { Stream };
export default Stream;
