// Shows the state of upstream's web streams to the module `stream`, under the symbols that Node.js uses.

import { ReadableStream, WritableStream } from "node:stream/web";

type Controller = { error(reason: unknown): void };

type Internals = {
  _state: string;
  _storedError: unknown;
  _disturbed?: boolean;
  _readableStreamController?: Controller;
  _writableStreamController?: Controller;
};

const closings = new WeakMap<object, Promise<void>>();

const PROPERTIES: Record<string, (stream: Internals) => unknown> = {
  "stream.disturbed": (stream) => stream._disturbed,
  "stream.errored": (stream) => stream._state === "errored",
  "stream.readable": (stream) =>
    stream._readableStreamController && stream._state === "readable",
  "stream.writable": (stream) =>
    stream._writableStreamController && stream._state === "writable",
  "webstream.controllerErrorFunction": (stream) => (reason: unknown) =>
    (
      stream._readableStreamController ?? stream._writableStreamController
    )?.error(reason),
  "webstream.isClosedPromise"(stream) {
    if (!closings.has(stream)) closings.set(stream, closing(stream));
    return { promise: closings.get(stream) };
  },
};

for (const { prototype } of [ReadableStream, WritableStream])
  for (const [name, read] of Object.entries(PROPERTIES))
    Object.defineProperty(prototype, Symbol.for(`nodejs.${name}`), {
      get(this: Internals): unknown {
        return read(this);
      },
    });

/** A reader also has such a promise, but would lock the stream. */
function closing(stream: Internals): Promise<void> {
  const closed = new Promise<void>((resolve, reject) => {
    let state = stream._state;
    const set = (next: string): void => {
      state = next;
      if (state === "closed") resolve();
      // The error is stored after the state.
      if (state === "errored")
        queueMicrotask(() => reject(stream._storedError));
    };
    Object.defineProperty(stream, "_state", { get: () => state, set });
    set(state);
  });
  closed.catch(() => {});
  return closed;
}
