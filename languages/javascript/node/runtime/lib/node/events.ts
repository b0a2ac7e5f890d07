// Upstream's `events`, with a cheap `emit`, and with `once` and `on` as in Node.js.

import EventEmitter from "__wasm_rquickjs_builtin/upstream/events";
import { kFirstEventParam, on, once } from "../waiting.js";

export * from "__wasm_rquickjs_builtin/upstream/events";
export { kFirstEventParam };

type Listener = (...args: unknown[]) => unknown;

type Emitter = {
  _captureRejections?: boolean;
  _events?: Record<string | symbol, Listener | Listener[] | undefined>;
  _eventsCount?: number;
};

const emitAny = EventEmitter.prototype.emit;
const initialize = EventEmitter.init;

EventEmitter.init = function init(this: Emitter, options?: object): void {
  // A stream presets the names of its events, which only helps V8.
  if (!Object.hasOwn(this, "_eventsCount")) this._events = undefined;
  // This is decided once, so that `emit` can be cheap.
  this._captureRejections ??= EventEmitter.captureRejections;
  initialize.call(this, options);
};

// Handles the usual events without the object `arguments`, which is costly.
EventEmitter.prototype.emit = function emit(
  this: Emitter,
  type: string | symbol,
  ...args: unknown[]
): boolean {
  if (type === "error" || this._captureRejections)
    return emitAny.call(this, type, ...args);
  const listeners = this._events?.[type];
  if (listeners === undefined) return false;
  if (typeof listeners === "function") listeners.apply(this, args);
  else {
    const copy = listeners.slice();
    for (let index = 0; index < copy.length; index++)
      copy[index].apply(this, args);
  }
  return true;
};

export default Object.assign(EventEmitter, { kFirstEventParam, on, once });
