// `ECDH` and `diffieHellman`.

import { Buffer } from "node:buffer";
import {
  validateObject,
  validateString,
} from "__wasm_rquickjs_builtin/internal/validators";
import { unsupported } from "../unsupported.js";
import { bytes, deliver, encode, failure, trimmed, view } from "./arguments.js";
import { pairOf } from "./key.js";
import {
  type Curve,
  type CurveKey,
  curveNamed,
  type PairKey,
  privateCurveKey,
  publicCurveKey,
  randomCurveKey,
} from "./material.js";

type Encoded = Buffer | string;

export class ECDH {
  #curve: Curve;
  #key: Required<CurveKey> | undefined;

  constructor(curve: unknown) {
    validateString(curve, "curve");
    this.#curve = curveNamed(curve);
  }

  static convertKey(
    point: unknown,
    curve: unknown,
    from?: string,
    to?: string,
    format?: string,
  ): Encoded {
    const key = publicCurveKey(curveNamed(curve), bytes(point, "key", from));
    return encode(pointOf(key, format), to);
  }

  generateKeys(encoding?: string, format?: string): Encoded {
    this.#key = randomCurveKey(this.#curve) as Required<CurveKey>;
    return this.getPublicKey(encoding, format);
  }

  computeSecret(point: unknown, from?: string, to?: string): Encoded {
    const other = publicCurveKey(this.#curve, bytes(point, "key", from));
    return encode(agree(this.#own(), other), to);
  }

  getPublicKey(encoding?: string, format?: string): Encoded {
    return encode(pointOf(this.#own(), format), encoding);
  }

  getPrivateKey(encoding?: string): Encoded {
    return encode(Buffer.from(trimmed(this.#own().secret)), encoding);
  }

  setPrivateKey(secret: unknown, encoding?: string): this {
    const key = privateCurveKey(this.#curve, bytes(secret, "key", encoding));
    this.#key = key as Required<CurveKey>;
    return this;
  }

  setPublicKey(): never {
    throw unsupported("`ecdh.setPublicKey`", "`setPrivateKey` also sets it");
  }

  #own(): Required<CurveKey> {
    if (this.#key) return this.#key;
    throw failure("ERR_CRYPTO_OPERATION_FAILED", "Failed to get ECDH key");
  }
}

export function diffieHellman(
  options: { privateKey: unknown; publicKey: unknown },
  callback?: unknown,
): Buffer | undefined {
  validateObject(options, "options");
  const own = pairOf(options.privateKey, "private");
  const other = pairOf(options.publicKey, "public");
  if (callback === undefined) return agree(own, other);
  deliver(callback, () => agree(own, other));
}

function agree(own: PairKey, other: PairKey): Buffer {
  if (own.kind === "ec" && other.kind === "ec" && own.curve === other.curve)
    return view(own.curve.math.agree(own.secret as Buffer, other.point));
  throw failure(
    "ERR_CRYPTO_INCOMPATIBLE_KEY",
    "Incompatible key types for Diffie-Hellman",
  );
}

function pointOf({ point, curve }: CurveKey, format?: string): Buffer {
  if (!format || format === "uncompressed") return Buffer.from(point);
  if (format !== "compressed") throw unsupported(`The point format ${format}`);
  const parity = point[point.length - 1] & 1;
  return Buffer.of(2 + parity, ...point.subarray(1, 1 + curve.size));
}
