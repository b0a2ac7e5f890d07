// `Cipheriv` and `Decipheriv`.

import { Buffer } from "node:buffer";
import type { TransformCallback, TransformOptions } from "node:stream";
import { StringDecoder } from "node:string_decoder";
import { bytes, chunk, EMPTY, failure } from "./arguments.js";
import { secretOf } from "./key.js";
import {
  Authenticated,
  Blocks,
  type Direction,
  type Mode,
  start,
  suiteNamed,
  TAG_BYTES,
} from "./modes.js";
import { LazyTransform } from "./stream.js";

type Options = TransformOptions & { authTagLength?: number };

const GCM_TAG_LENGTHS = [4, 8, 12, 13, 14, 15, 16];

class Cipher extends LazyTransform {
  #direction: Direction;
  #mode: Mode;
  /** The lengths that a tag may have. An encryption uses the last one. */
  #tagLengths: number[] = [];
  #decoder: (StringDecoder & { encoding?: string }) | undefined;
  #isFinal = false;

  constructor(
    direction: Direction,
    [name, key, iv, options]: [unknown, unknown, unknown, Options?],
  ) {
    super(options);
    const suite = suiteNamed(name);
    const secret = secretOf(key, options?.encoding);
    const vector = iv === null ? EMPTY : bytes(iv, "iv");
    this.#direction = direction;
    this.#mode = start(suite, direction, secret, vector);
    if (!(this.#mode instanceof Authenticated)) return;
    const wanted = options?.authTagLength ?? undefined;
    if (wanted === undefined)
      this.#tagLengths = suite.mode === "gcm" ? GCM_TAG_LENGTHS : [TAG_BYTES];
    else if (GCM_TAG_LENGTHS.includes(wanted)) this.#tagLengths = [wanted];
    else throw invalidTag(wanted);
  }

  update(data: unknown, from?: string, to?: string): Buffer | string {
    const input = chunk(data, from);
    if (this.#isFinal)
      throw new Error("Trying to add data in unsupported state");
    const result = this.#mode.update(input);
    return this.#decoderFor(to)?.write(result) ?? result;
  }

  final(to?: string): Buffer | string {
    if (this.#isFinal) throw invalidState("final");
    this.#isFinal = true;
    const result = this.#mode.final();
    return this.#decoderFor(to)?.end(result) ?? result;
  }

  setAutoPadding(pads?: unknown): this {
    if (this.#isFinal) throw invalidState("setAutoPadding");
    // As in Node.js, and against its manual, no argument turns it off.
    if (this.#mode instanceof Blocks) this.#mode.pads = Boolean(pads);
    return this;
  }

  setAAD(data: unknown, options?: { encoding?: string }): this {
    const input = bytes(data, "aadbuf", options?.encoding);
    const mode = this.#mode;
    if (
      this.#isFinal ||
      !(mode instanceof Authenticated && mode.associate(input))
    )
      throw invalidState("setAAD");
    return this;
  }

  getAuthTag(): Buffer {
    const tag = this.#mode instanceof Authenticated && this.#mode.tag;
    if (this.#direction !== "encrypt" || !tag) throw invalidState("getAuthTag");
    return Buffer.from(tag.subarray(0, this.#tagLengths.at(-1)));
  }

  setAuthTag(data: unknown, encoding?: string): this {
    const tag = bytes(data, "buffer", encoding);
    const mode = this.#mode;
    const isOpen = this.#direction === "decrypt" && !this.#isFinal;
    if (!isOpen || !(mode instanceof Authenticated) || mode.tag)
      throw invalidState("setAuthTag");
    if (!this.#tagLengths.includes(tag.length)) throw invalidTag(tag.length);
    mode.tag = Buffer.from(tag);
    return this;
  }

  _transform(data: unknown, encoding: string, done: TransformCallback): void {
    done(null, this.update(data, encoding));
  }

  _flush(done: TransformCallback): void {
    try {
      this.push(this.final());
    } catch (error) {
      done(error as Error);
      return;
    }
    done();
  }

  #decoderFor(encoding?: string): StringDecoder | undefined {
    if (!encoding || encoding === "buffer") return undefined;
    const wanted: StringDecoder & { encoding?: string } = new StringDecoder(
      encoding as BufferEncoding,
    );
    this.#decoder ??= wanted;
    if (this.#decoder.encoding !== wanted.encoding)
      throw new Error("Cannot change encoding");
    return this.#decoder;
  }
}

export class Cipheriv extends Cipher {
  constructor(name: unknown, key: unknown, iv: unknown, options?: Options) {
    super("encrypt", [name, key, iv, options]);
  }
}

export class Decipheriv extends Cipher {
  constructor(name: unknown, key: unknown, iv: unknown, options?: Options) {
    super("decrypt", [name, key, iv, options]);
  }
}

function invalidState(operation: string): Error {
  return failure(
    "ERR_CRYPTO_INVALID_STATE",
    `Invalid state for operation ${operation}`,
  );
}

function invalidTag(length: unknown): Error {
  return failure(
    "ERR_CRYPTO_INVALID_AUTH_TAG",
    `Invalid authentication tag length: ${length}`,
    TypeError,
  );
}
