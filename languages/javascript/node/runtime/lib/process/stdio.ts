// The standard streams.

import { Readable, Writable } from "node:stream";
import { readStdin, watchStdin, write } from "../native/engine.js";
import { Handle } from "./loop.js";

const READ_BYTES = 65536;

/** Writes are synchronous, as to a pipe on Node.js, so `process.exit` loses nothing. */
export function output(fd: number): Writable {
  const stream = new Writable({
    decodeStrings: false,
    write(chunk: string | Buffer, encoding, done) {
      try {
        if (typeof chunk !== "string") write(fd, chunk);
        else
          write(
            fd,
            encoding === "utf8"
              ? chunk.toWellFormed()
              : Buffer.from(chunk, encoding),
          );
      } catch (cause) {
        return done(
          Object.assign(new Error("write EPIPE", { cause }), {
            code: "EPIPE",
            syscall: "write",
          }),
        );
      }
      done();
    },
    // The stream stays usable after a pipeline has ended it.
    destroy(error, done) {
      done(error);
      (this as Writable & { _undestroy(): void })._undestroy();
    },
  });
  return Object.assign(stream, { fd, _isStdio: true });
}

export function input(): Readable {
  let wantsData = false;
  let hasRef = true;
  const handle = new Handle(() => {
    const bytes = readStdin(READ_BYTES, false);
    if (bytes?.length === 0) return;
    wantsData = false;
    update();
    stream.push(bytes ?? null);
  });
  const stream = new Readable({
    read() {
      wantsData = true;
      update();
    },
  });
  function update(): void {
    const isPaused =
      stream.readableFlowing === false &&
      stream.listenerCount("readable") === 0;
    const isReading = wantsData && !stream.destroyed;
    watchStdin(handle.id, isReading);
    handle.keepAlive(isReading && hasRef && !isPaused);
  }
  function setRef(on: boolean): Readable {
    hasRef = on;
    update();
    return stream;
  }
  for (const event of ["pause", "resume", "close"]) stream.on(event, update);
  return Object.assign(stream, {
    fd: 0,
    ref: () => setRef(true),
    unref: () => setRef(false),
  });
}
