// The native handles of Node's `zlib`.

import { Brotli } from "./native/brotli.js";
import { crc32 as checksum, type Progress, Stream } from "./native/zlib.js";

const [DEFLATE, GZIP, GUNZIP, DEFLATERAW, INFLATERAW, UNZIP, BROTLI_ENCODE] = [
  1, 3, 4, 5, 6, 7, 9,
];
const [OK, STREAM_END, NEED_DICT, BUF_ERROR] = [0, 1, 2, -5];
const [FINISH, BROTLI_FINISH] = [4, 2];
const GZIP_FIRST_BYTE = 0x1f;
/** An encoder takes twice its window of memory at once, which is 8 MiB with the usual 22 bits. */
const [BROTLI_PARAM_LGWIN, WINDOW_BITS] = [2, 18];
const UNSET = 0xffff_ffff;

type Write = [
  flush: number,
  input: Uint8Array,
  inputAt: number,
  inputLength: number,
  output: Uint8Array,
  outputAt: number,
  outputLength: number,
  state: Uint32Array,
];

abstract class Handle {
  declare onerror: (message: string, errno: number, code?: string) => void;
  declare callback: () => void;
  _callbackPending = false;
  mode: number;

  constructor(mode: number) {
    this.mode = mode;
  }

  abstract process(
    flush: number,
    input: Uint8Array,
    output: Uint8Array,
  ): Progress;

  writeSync(
    ...[
      flush,
      input,
      inputAt,
      inputLength,
      output,
      outputAt,
      outputLength,
      state,
    ]: Write
  ): void {
    [, state[1], state[0]] = this.process(
      flush,
      input.subarray(inputAt, inputAt + inputLength),
      output.subarray(outputAt, outputAt + outputLength),
    );
  }

  /** Other work runs between the pieces of a large stream. */
  write(...args: Write): void {
    this.writeSync(...args);
    this._callbackPending = false;
    setImmediate(() => this.callback());
  }
}

export class Zlib extends Handle {
  declare stream: Stream;
  declare dictionary?: Uint8Array;
  /** Whether a further member may follow the end of the stream. */
  isGzip = this.mode === UNZIP ? undefined : this.mode === GUNZIP;

  init(
    bits: number,
    level: number,
    memory: number,
    strategy: number,
    callback: () => void,
    dictionary?: Uint8Array,
  ): void {
    const { mode } = this;
    const format = {
      [GZIP]: bits + 16,
      [GUNZIP]: bits + 16,
      [UNZIP]: bits + 32,
      [DEFLATERAW]: -bits,
      [INFLATERAW]: -bits,
    }[mode];
    this.stream = new Stream(
      [DEFLATE, GZIP, DEFLATERAW].includes(mode),
      format ?? bits,
      level,
      memory,
      strategy,
    );
    this.callback = callback;
    this.dictionary = dictionary;
    if (dictionary) this.reset();
  }

  process(flush: number, input: Uint8Array, output: Uint8Array): Progress {
    const { stream, dictionary } = this;
    if (input.length > 0) this.isGzip ??= input[0] === GZIP_FIRST_BYTE;
    let [status, unread, free] = stream.process(flush, input, output);
    for (;;) {
      // Zeros after a member are padding.
      if (status === STREAM_END && this.isGzip && input[input.length - unread])
        stream.reset();
      else if (
        status !== NEED_DICT ||
        !dictionary ||
        stream.setDictionary(dictionary) !== OK
      )
        break;
      [status, unread, free] = stream.process(
        flush,
        input.subarray(input.length - unread),
        output.subarray(output.length - free),
      );
    }
    if (status === OK || status === BUF_ERROR) {
      if (flush === FINISH && free > 0)
        this.onerror("unexpected end of file", BUF_ERROR);
    } else if (status === NEED_DICT)
      this.onerror(
        dictionary ? "Bad dictionary" : "Missing dictionary",
        status,
      );
    else if (status !== STREAM_END)
      this.onerror(stream.message() ?? "zlib error", status);
    return [status, unread, free];
  }

  params(level: number, strategy: number): void {
    this.stream.params(level, strategy);
  }

  reset(): void {
    this.stream.reset();
    if (
      this.dictionary &&
      [DEFLATE, DEFLATERAW, INFLATERAW].includes(this.mode)
    )
      this.stream.setDictionary(this.dictionary);
  }

  setRejectGarbageAfterEnd(): void {
    this.isGzip = false;
  }

  close(): void {
    this.stream.close();
  }
}

class BrotliHandle extends Handle {
  stream?: Brotli;

  init(parameters: Uint32Array, callback: () => void): boolean {
    this.callback = callback;
    this.reset();
    return parameters.every(
      (value, key) => value === UNSET || this.stream?.set(key, value),
    );
  }

  process(flush: number, input: Uint8Array, output: Uint8Array): Progress {
    const progress = (this.stream as Brotli).process(flush, input, output);
    const [status, , free] = progress;
    if (status < 0 && this.mode === BROTLI_ENCODE)
      this.onerror(
        "Compression failed",
        status,
        "ERR_BROTLI_COMPRESSION_FAILED",
      );
    else if (status < 0)
      this.onerror(
        "Decompression failed",
        status,
        "ERR_BROTLI_DECOMPRESSION_FAILED",
      );
    else if (status > 0 && flush === BROTLI_FINISH && free > 0)
      this.onerror("unexpected end of file", BUF_ERROR);
    return progress;
  }

  reset(): void {
    this.stream = new Brotli(this.mode === BROTLI_ENCODE);
    this.stream.set(BROTLI_PARAM_LGWIN, WINDOW_BITS);
  }

  close(): void {
    this.stream = undefined;
  }
}

export { BrotliHandle as BrotliDecoder, BrotliHandle as BrotliEncoder };

export function crc32(data: string | ArrayBufferView, initial: number): number {
  return checksum(
    typeof data === "string"
      ? Buffer.from(data)
      : new Uint8Array(data.buffer, data.byteOffset, data.byteLength),
    initial,
  );
}
