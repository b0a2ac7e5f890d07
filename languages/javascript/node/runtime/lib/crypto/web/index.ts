// The global `crypto`.

import { Buffer } from "node:buffer";
import { arrayBuffer, view } from "../arguments.js";
import { digestOf } from "../digests.js";
import { AES_BITS, randomPair } from "../generate.js";
import { publicPart } from "../material.js";
import { getRandomValues, random, randomUUID } from "../random.js";
import {
  type Algorithm,
  algorithmOf,
  described,
  hashNamed,
  notSupported,
} from "./algorithms.js";
import { exportKey, importKey, keyOf, webCurve } from "./formats.js";
import { CryptoKey, type Description, usagesFor } from "./key.js";

export { CryptoKey };

type Method = "decrypt" | "derive" | "encrypt" | "sign" | "verify";
/** The algorithm, whether the key is extractable, and its usages. */
type Wanted = [unknown, boolean, string[]];

export class SubtleCrypto {
  async digest(algorithm: unknown, data: unknown): Promise<ArrayBuffer> {
    return arrayBuffer(digestOf(hashNamed(algorithm), view(data)));
  }

  async sign(
    algorithm: unknown,
    key: CryptoKey,
    data: unknown,
  ): Promise<ArrayBuffer> {
    return arrayBuffer(operation("sign", "sign", algorithm, key)(view(data)));
  }

  async verify(
    algorithm: unknown,
    key: CryptoKey,
    signature: unknown,
    data: unknown,
  ): Promise<boolean> {
    const check = operation<boolean>("verify", "verify", algorithm, key);
    return check(view(data), view(signature));
  }

  async encrypt(
    algorithm: unknown,
    key: CryptoKey,
    data: unknown,
  ): Promise<ArrayBuffer> {
    return arrayBuffer(
      operation("encrypt", "encrypt", algorithm, key)(view(data)),
    );
  }

  async decrypt(
    algorithm: unknown,
    key: CryptoKey,
    data: unknown,
  ): Promise<ArrayBuffer> {
    return arrayBuffer(
      operation("decrypt", "decrypt", algorithm, key)(view(data)),
    );
  }

  async deriveBits(
    algorithm: unknown,
    key: CryptoKey,
    bits: number | null = null,
  ): Promise<ArrayBuffer> {
    return arrayBuffer(operation("derive", "deriveBits", algorithm, key)(bits));
  }

  async deriveKey(
    algorithm: unknown,
    key: CryptoKey,
    ...wanted: Wanted
  ): Promise<CryptoKey> {
    const derive = operation("derive", "deriveKey", algorithm, key);
    return importKey(
      "raw",
      derive(secretBits(described(wanted[0]))),
      ...wanted,
    );
  }

  async generateKey(
    algorithm: unknown,
    extractable: boolean,
    usages: string[],
  ): Promise<CryptoKey | { publicKey: CryptoKey; privateKey: CryptoKey }> {
    const given = described(algorithm);
    const { kind, name, usages: allowed } = algorithmOf(given);
    if (kind === "secret") {
      const bits = secretBits(given);
      if (!bits || bits % 8) throw notSupported(`Generating this ${name} key`);
      return importKey("raw", random(bits / 8), given, extractable, usages);
    }
    if (![...usages].every((usage) => allowed.includes(usage)))
      throw new DOMException(
        `Unsupported key usage for a ${name} key`,
        "SyntaxError",
      );
    const exponent =
      kind === "rsa" ? view(given.publicExponent).toString("hex") : "";
    const own = randomPair(kind, {
      namedCurve: kind === "ec" ? webCurve(given).name : undefined,
      modulusLength: Number(given.modulusLength),
      publicExponent: Number.parseInt(exponent, 16),
    });
    const shared = publicPart(own);
    return {
      publicKey: keyOf(shared, given, true, usagesFor(shared, [...usages])),
      privateKey: keyOf(own, given, extractable, usagesFor(own, [...usages])),
    };
  }

  async importKey(
    format: string,
    data: unknown,
    ...wanted: Wanted
  ): Promise<CryptoKey> {
    return importKey(format, data, ...wanted);
  }

  async exportKey(format: string, key: CryptoKey): Promise<unknown> {
    return exportKey(format, key);
  }

  async wrapKey(
    format: string,
    key: CryptoKey,
    wrappingKey: CryptoKey,
    algorithm: unknown,
  ): Promise<ArrayBuffer> {
    const wrap = operation("encrypt", "wrapKey", algorithm, wrappingKey);
    const exported = exportKey(format, key);
    if (format !== "jwk") return arrayBuffer(wrap(view(exported)));
    const text = JSON.stringify(exported);
    const unit = algorithmOf(algorithm).name === "AES-KW" ? 8 : 1;
    const padded = text.padEnd(Math.ceil(text.length / unit) * unit);
    return arrayBuffer(wrap(Buffer.from(padded)));
  }

  async unwrapKey(
    format: string,
    wrapped: unknown,
    key: CryptoKey,
    algorithm: unknown,
    ...wanted: Wanted
  ): Promise<CryptoKey> {
    const data = operation(
      "decrypt",
      "unwrapKey",
      algorithm,
      key,
    )(view(wrapped));
    return importKey(
      format,
      format === "jwk" ? JSON.parse(`${data}`) : data,
      ...wanted,
    );
  }

  get [Symbol.toStringTag](): string {
    return "SubtleCrypto";
  }
}

export const subtle = new SubtleCrypto();

export class Crypto {
  get subtle(): SubtleCrypto {
    return subtle;
  }

  getRandomValues<T>(array: T): T {
    return getRandomValues(array);
  }

  randomUUID(): string {
    return randomUUID();
  }

  get [Symbol.toStringTag](): string {
    return "Crypto";
  }
}

export const crypto = new Crypto();

/** Checks that the key allows a usage, and returns the algorithm's method for it. */
function operation<T = Buffer>(
  method: Method,
  usage: string,
  value: unknown,
  key: CryptoKey,
): (...args: unknown[]) => T {
  const algorithm: Algorithm = algorithmOf(value);
  const perform = algorithm[method];
  if (!perform) throw notSupported(`\`${usage}\` with ${algorithm.name}`);
  if (!(key instanceof CryptoKey))
    throw new TypeError("The key must be a CryptoKey");
  if (key.algorithm.name !== algorithm.name || !key.usages.includes(usage))
    throw new DOMException(
      "The requested operation is not valid for the provided key",
      "InvalidAccessError",
    );
  return (...args) => {
    try {
      return Reflect.apply(perform, algorithm, [
        described(value),
        key,
        ...args,
      ]);
    } catch (error) {
      const { code = "", message } = error as NodeJS.ErrnoException;
      const isMisuse = error instanceof TypeError && !/^ERR_CRYPTO/.test(code);
      if (isMisuse || error instanceof DOMException) throw error;
      throw new DOMException(message, "OperationError");
    }
  };
}

/** Returns the length of a new secret key, if the algorithm has one. */
function secretBits(given: Description): number | null {
  const { name, kind, derive } = algorithmOf(given);
  if (kind !== "secret") throw notSupported(`Deriving a ${name} key`);
  if (derive) return null;
  if (name === "HMAC")
    return Number(given.length ?? 8 * hashNamed(given.hash).blockSize);
  if (AES_BITS.includes(Number(given.length))) return Number(given.length);
  throw new DOMException("Invalid key length", "OperationError");
}
