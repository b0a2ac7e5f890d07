// `Hash` and `Hmac`.

import type { TransformCallback, TransformOptions } from "node:stream";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import { chunk, EMPTY, encode, failure } from "./arguments.js";
import { digestNamed, macOf } from "./digests.js";
import { secretOf } from "./key.js";
import { LazyTransform } from "./stream.js";

type Options = TransformOptions & { outputLength?: number };

export class Hash extends LazyTransform {
  #name: string;
  #state: native.Hash;
  #isFinal = false;

  constructor(algorithm: unknown, options?: Options) {
    super(options);
    const { name, size } = digestNamed(algorithm);
    if ((options?.outputLength ?? size) !== size)
      throw unsupported(`The \`outputLength\` of ${name}`);
    this.#name = name;
    this.#state = new native.Hash(name, undefined);
  }

  update(data: unknown, encoding?: string): this {
    if (this.#isFinal) throw finalized();
    this.#state.update(chunk(data, encoding));
    return this;
  }

  digest(encoding?: unknown): Buffer | string {
    if (this.#isFinal) throw finalized();
    const result = encode(this.#state.digest(), `${encoding}`);
    this.#isFinal = true;
    return result;
  }

  copy(options?: Options): Hash {
    if (this.#isFinal) throw finalized();
    const copy = new Hash(this.#name, options);
    copy.#state = this.#state.copy();
    return copy;
  }

  _transform(data: unknown, encoding: string, done: TransformCallback): void {
    this.#state.update(chunk(data, encoding));
    done();
  }

  /** `digest` still works afterwards. */
  _flush(done: TransformCallback): void {
    done(null, encode(this.#state.digest()));
  }
}

export class Hmac extends LazyTransform {
  #state: native.Hash | undefined;

  constructor(algorithm: unknown, key: unknown, options?: Options) {
    super(options);
    const { name } = digestNamed(algorithm, "hmac");
    this.#state = new native.Hash(name, secretOf(key, options?.encoding));
  }

  update(data: unknown, encoding?: string): this {
    if (!this.#state) throw finalized();
    this.#state.update(chunk(data, encoding));
    return this;
  }

  /** As in Node.js, a second result is empty. */
  digest(encoding?: unknown): Buffer | string {
    const result = encode(this.#state?.digest() ?? EMPTY, `${encoding}`);
    this.#state = undefined;
    return result;
  }

  _transform(data: unknown, encoding: string, done: TransformCallback): void {
    this.update(data, encoding);
    done();
  }

  _flush(done: TransformCallback): void {
    done(null, this.digest());
  }
}

export function hash(
  algorithm: unknown,
  data: unknown,
  encoding: unknown = "hex",
): Buffer | string {
  const result = macOf(digestNamed(algorithm).name, undefined, chunk(data));
  if (typeof encoding !== "string")
    throw unsupported("`crypto.hash` with options other than an encoding");
  return encoding === "buffer"
    ? result
    : result.toString(encoding as BufferEncoding);
}

function finalized(): Error {
  return failure("ERR_CRYPTO_HASH_FINALIZED", "Digest already called");
}
