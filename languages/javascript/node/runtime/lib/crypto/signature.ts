// `Sign`, `Verify`, `sign` and `verify`.

import { Buffer } from "node:buffer";
import { Writable, type WritableOptions } from "node:stream";
import { ERR_INVALID_ARG_VALUE } from "__wasm_rquickjs_builtin/internal/errors";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import {
  bytes,
  chunk,
  deliver,
  EMPTY,
  encode,
  failure,
  fixed,
  view,
} from "./arguments.js";
import { integer, sequence, sequenceOf } from "./der.js";
import { type Digest, digestNamed, digestOf } from "./digests.js";
import { pairOf } from "./key.js";
import type { PairKey } from "./material.js";
import { type Padding, signRsa, verifyRsa } from "./rsa.js";

type Options = Padding & { dsaEncoding?: string; context?: unknown };

/** What is signed. Without a digest, it is the message itself. */
type Input = { digest?: Digest; data: Buffer };

/** Hashes each part at once, because the program may reuse its buffer. */
class Signed extends Writable {
  #digest: Digest;
  #state: native.Hash | undefined;

  constructor(algorithm: unknown, options?: WritableOptions) {
    super(options);
    this.#digest = digestNamed(algorithm);
    this.#state = new native.Hash(this.#digest.name, undefined);
  }

  update(data: unknown, encoding?: string): this {
    this.#open().update(chunk(data, encoding));
    return this;
  }

  _write(data: unknown, encoding: string, done: () => void): void {
    this.update(data, encoding);
    done();
  }

  protected _input(): Input {
    const data = view(this.#open().digest());
    this.#state = undefined;
    return { digest: this.#digest, data };
  }

  #open(): native.Hash {
    if (this.#state) return this.#state;
    throw failure("ERR_CRYPTO_INVALID_STATE", "Not initialised");
  }
}

export class Sign extends Signed {
  sign(source: unknown, encoding?: string): Buffer | string {
    if (!source)
      throw failure("ERR_CRYPTO_SIGN_KEY_REQUIRED", "No key provided to sign");
    const key = pairOf(source, "private");
    return encode(signInput(key, this._input(), optionsOf(source)), encoding);
  }
}

export class Verify extends Signed {
  verify(source: unknown, signature: unknown, encoding?: string): boolean {
    const key = pairOf(source, "public");
    const given = bytes(signature, "signature", encoding);
    return verifyInput(key, this._input(), given, optionsOf(source));
  }
}

export function sign(
  algorithm: unknown,
  data: unknown,
  source: unknown,
  callback?: unknown,
): Buffer | undefined {
  const key = pairOf(source, "private");
  const input = inputOf(key, algorithm, data);
  const options = optionsOf(source);
  if (callback === undefined) return signInput(key, input, options);
  deliver(callback, () => signInput(key, input, options));
}

export function verify(
  algorithm: unknown,
  data: unknown,
  source: unknown,
  signature: unknown,
  callback?: unknown,
): boolean | undefined {
  const key = pairOf(source, "public");
  const input = inputOf(key, algorithm, data);
  const given = view(signature, "signature");
  const options = optionsOf(source);
  if (callback === undefined) return verifyInput(key, input, given, options);
  deliver(callback, () => verifyInput(key, input, given, options));
}

function inputOf(key: PairKey, algorithm: unknown, data: unknown): Input {
  const message = bytes(data, "data");
  const name = algorithm ?? (key.kind === "ed25519" ? undefined : "sha256");
  if (name === undefined) return { data: message };
  const digest = digestNamed(name);
  return { digest, data: digestOf(digest, message) };
}

function optionsOf(source: unknown): Options {
  const {
    padding,
    saltLength,
    dsaEncoding = "der",
    context,
  } = source as Options;
  for (const [name, value] of Object.entries({ padding, saltLength }))
    if (value !== undefined && !Number.isInteger(value))
      throw new ERR_INVALID_ARG_VALUE(`options.${name}`, value);
  if (dsaEncoding !== "der" && dsaEncoding !== "ieee-p1363")
    throw new ERR_INVALID_ARG_VALUE("options.dsaEncoding", dsaEncoding);
  if (context !== undefined) throw unsupported("A signature's `context`");
  return { padding, saltLength, dsaEncoding };
}

function signInput(key: PairKey, input: Input, options: Options): Buffer {
  const digest = checkedDigest(key, input);
  if (key.kind === "rsa") return signRsa(key, digest, input.data, options);
  const both = key.curve.math.sign(key.secret ?? EMPTY, input.data);
  if (key.kind === "ed25519" || options.dsaEncoding !== "der")
    return view(both);
  return toDer(view(both));
}

function verifyInput(
  key: PairKey,
  input: Input,
  signature: Buffer,
  options: Options,
): boolean {
  const digest = checkedDigest(key, input);
  if (key.kind === "rsa")
    return verifyRsa(key, digest, input.data, signature, options);
  const isDer = key.kind === "ec" && options.dsaEncoding === "der";
  const both = isDer ? fromDer(signature, key.curve.size) : signature;
  return key.curve.math.verify(key.point, input.data, both) === true;
}

/** Ed25519 hashes the message itself, and has none. OpenSSL's ECDSA takes only SHA, depending on its version. */
function checkedDigest({ kind }: PairKey, { digest }: Input): Digest {
  if (
    digest &&
    (kind === "ed25519" || (kind === "ec" && !digest.name.startsWith("sha")))
  )
    throw unsupported(`Signing ${digest.name} with a key of the type ${kind}`);
  return digest as Digest;
}

function toDer(both: Buffer): Buffer {
  const size = both.length / 2;
  return sequence(
    integer(both.subarray(0, size)),
    integer(both.subarray(size)),
  );
}

/** Anything but the one right encoding becomes empty, which is invalid. */
function fromDer(der: Buffer, size: number): Buffer {
  try {
    const numbers = sequenceOf(der).map(({ content }) => fixed(content, size));
    const both = Buffer.concat(numbers);
    return both.length === 2 * size && toDer(both).equals(der) ? both : EMPTY;
  } catch {
    return EMPTY;
  }
}
