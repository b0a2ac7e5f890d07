// A `DecompressionStream` that refuses truncated and corrupt input. The engine's ignores zlib's errors, and fails only if
// zlib has left a part of the last chunk unread.

import { type Bytes, concat, immovableCopy } from "./bytes.js";

export const LenientDecompressionStream = globalThis.DecompressionStream;

/** The size of an empty stream. */
const BYTES_MIN = { gzip: 20, deflate: 8, "deflate-raw": 2 };
const ADLER_MODULUS = 65521;

export class DecompressionStream {
  readonly readable: ReadableStream<Bytes>;
  readonly writable: WritableStream<BufferSource>;

  constructor(format: keyof typeof BYTES_MIN) {
    const engine = new LenientDecompressionStream(format);
    const raw = format === "deflate-raw" ? new EndDetector() : undefined;
    let [bytesIn, bytesOut, checksum] = [0, 0, 1];
    let tail = new Uint8Array(4);
    const isComplete = (): boolean | Promise<boolean> => {
      if (raw) return raw.hasEnded();
      const trailer = new DataView(tail.buffer);
      // If gzip's checksum is wrong, zlib leaves the length after it unread.
      return format === "gzip"
        ? trailer.getUint32(0, true) === bytesOut >>> 0
        : trailer.getInt32(0) === checksum;
    };
    const input = new TransformStream<BufferSource, BufferSource>({
      async transform(chunk, controller) {
        if (!(ArrayBuffer.isView(chunk) || chunk instanceof ArrayBuffer))
          throw new TypeError("DecompressionStream takes bytes");
        // The writer may reuse its buffer before the engine has read it.
        const bytes = immovableCopy(chunk);
        bytesIn += bytes.length;
        tail = concat([tail, bytes.subarray(-4)]).slice(-4);
        await raw?.writer.write(bytes);
        controller.enqueue(bytes);
      },
    });
    const output = new TransformStream<Bytes, Bytes>({
      transform(chunk, controller) {
        bytesOut += chunk.length;
        if (format === "deflate") checksum = adler32(checksum, chunk);
        controller.enqueue(chunk);
      },
      async flush() {
        if (bytesIn < BYTES_MIN[format] || !(await isComplete()))
          throw new TypeError(`the ${format} data is truncated or corrupt`);
      },
    });
    this.writable = input.writable;
    this.readable = input.readable.pipeThrough(engine).pipeThrough(output);
  }
}

/** Raw data has no trailer. It is complete if a second decoder leaves one more byte unread. */
class EndDetector {
  readonly #engine = new LenientDecompressionStream("deflate-raw");
  readonly #hasFailed = this.#engine.readable.pipeTo(new WritableStream()).then(
    () => false,
    () => true,
  );
  readonly writer = this.#engine.writable.getWriter();

  async hasEnded(): Promise<boolean> {
    await this.writer.write(new Uint8Array(1));
    await this.writer.close().catch(() => {});
    return this.#hasFailed;
  }
}

/** RFC 1950, section 8.2. */
function adler32(before: number, bytes: Bytes): number {
  let [low, high] = [before & 0xffff, before >>> 16];
  for (let index = 0, end = bytes.length; index < end; index++) {
    low = (low + bytes[index]) % ADLER_MODULUS;
    high = (high + low) % ADLER_MODULUS;
  }
  return (high << 16) | low;
}
