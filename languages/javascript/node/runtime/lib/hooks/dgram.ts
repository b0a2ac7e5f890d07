// The functions that `edits/refusals.mjs` makes `dgram` call.

import type { EventEmitter } from "node:events";

type Socket = EventEmitter & { _handle: unknown; _startReceiving(): void };

/** The `send` of a connected socket has its callback in the place of the port. */
export function portAndCallback(port: unknown, callback: unknown): unknown[] {
  return typeof port === "function" ? [undefined, port] : [port, callback];
}

/** A pending receive keeps the program running, so a socket that only sends must have none. */
export function receiveOnlyForListeners(prototype: Socket): void {
  const start = prototype._startReceiving;
  prototype._startReceiving = function (this: Socket): void {
    if (this.listenerCount("message") > 0) start.call(this);
    else
      this.once("newListener", () =>
        process.nextTick(() => this._handle && this._startReceiving()),
      );
  };
}
