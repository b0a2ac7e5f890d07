// Replaces the engine's globals. This module must run before the application's.

import "./console.js";
import "./crypto.js";
import "./locale.js";
import { AbortController, AbortSignal } from "./abort.js";
import { streamOf, usedStreams } from "./body.js";
import { DecompressionStream } from "./decompression.js";
import { fetch } from "./fetch.js";
import { Headers } from "./headers.js";
import { startTimer, stopTimer } from "./loop.js";
import { Request, Response } from "./messages.js";

const timer =
  (kind: "once" | "repeat") =>
  (
    run: (...values: unknown[]) => void,
    delay?: number,
    ...values: unknown[]
  ): number =>
    startTimer(() => run(...values), delay, kind);

Object.assign(globalThis, {
  AbortController,
  AbortSignal,
  DecompressionStream,
  fetch,
  Headers,
  Request,
  Response,
  setTimeout: timer("once"),
  setInterval: timer("repeat"),
  clearTimeout: stopTimer,
  clearInterval: stopTimer,
});

// The engine knows only its own signals.
const { addEventListener } = EventTarget.prototype;
EventTarget.prototype.addEventListener = function (
  this: EventTarget,
  type,
  listener,
  options,
): void {
  const { signal, ...rest }: AddEventListenerOptions =
    typeof options === "boolean" ? { capture: options } : (options ?? {});
  if (signal?.aborted) return;
  addEventListener.call(this, type, listener, rest);
  signal?.addEventListener("abort", () =>
    this.removeEventListener(type, listener, rest),
  );
};

// The engine's stream would make no progress while the adapter waits.
Object.assign(Blob.prototype, {
  stream(this: Blob): ReadableStream {
    return streamOf(this);
  },
});

for (const name of ["cancel", "getReader", "pipeThrough", "pipeTo"] as const) {
  const original = ReadableStream.prototype[name];
  ReadableStream.prototype[name] = function (
    this: ReadableStream,
    ...values: unknown[]
  ) {
    usedStreams.add(this);
    return Reflect.apply(original, this, values);
  };
}

Object.assign(ReadableStream.prototype, {
  async *[Symbol.asyncIterator](this: ReadableStream): AsyncGenerator {
    const reader = this.getReader();
    try {
      for (
        let next = await reader.read();
        !next.done;
        next = await reader.read()
      )
        yield next.value;
    } finally {
      await reader.cancel();
      reader.releaseLock();
    }
  },
});
