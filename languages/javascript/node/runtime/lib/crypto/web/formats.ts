// Imports, exports and describes the keys of Web Crypto.

import { Buffer } from "node:buffer";
import { arrayBuffer, view } from "../arguments.js";
import { readKey, writeKey } from "../der.js";
import { AES_BITS } from "../generate.js";
import { field, type Jwk, readJwk, writeJwk } from "../jwk.js";
import { materialOf } from "../key.js";
import {
  type Curve,
  curveNamed,
  ED25519,
  type Material,
  modulusBits,
  publicCurveKey,
  typeOf,
} from "../material.js";
import {
  type Algorithm,
  algorithmOf,
  described,
  hashNamed,
  notSupported,
} from "./algorithms.js";
import { type CryptoKey, cryptoKey, type Description } from "./key.js";

/** The type of key in each format. */
const FORMATS: Record<string, string> = {
  pkcs8: "private",
  raw: "public",
  spki: "public",
};

export function importKey(
  format: string,
  data: unknown,
  value: unknown,
  extractable: boolean,
  usages: string[],
): CryptoKey {
  const algorithm = algorithmOf(value);
  const given = described(value);
  const input = format === "jwk" ? (data as Jwk) : view(data, "keyData");
  let material: Material;
  try {
    material = read(format, input, algorithm, given);
  } catch (error) {
    if (error instanceof DOMException) throw error;
    throw invalid(`Invalid keyData: ${(error as Error).message}`);
  }
  const key = keyOf(material, given, extractable, usages);
  if (format === "jwk") checkJwk(data as Jwk, key);
  return key;
}

export function exportKey(format: string, key: CryptoKey): ArrayBuffer | Jwk {
  const material = materialOf(key);
  if (!key.extractable)
    throw new DOMException("key is not extractable", "InvalidAccessError");
  if (format === "jwk") {
    const alg = jwkAlgorithm(key);
    const use = { key_ops: key.usages, ext: true, ...(alg && { alg }) };
    return { ...use, ...writeJwk(material) };
  }
  if (material.kind === "secret") {
    if (format === "raw") return arrayBuffer(material.secret);
  } else if (FORMATS[format] === key.type) {
    if (format !== "raw")
      return arrayBuffer(writeKey(material, format as "spki"));
    if (material.kind !== "rsa") return arrayBuffer(material.point);
  }
  throw notSupported(`Exporting this key as ${format}`);
}

/** Checks that a key suits an algorithm. */
export function keyOf(
  material: Material,
  given: Description,
  extractable: unknown,
  usages: string[],
): CryptoKey {
  const { name, kind, usages: allowed, derive } = algorithmOf(given);
  if (material.kind !== kind) throw invalid("Invalid key type");
  if (derive && kind === "secret" && extractable)
    throw new DOMException(`${name} keys are not extractable`, "SyntaxError");
  const algorithm = { name, ...details(material, name, given) };
  const properties = { algorithm, extractable: Boolean(extractable), usages };
  return cryptoKey(material, allowed, properties);
}

export function webCurve({ namedCurve }: Description): Curve {
  if (namedCurve === "P-256" || namedCurve === "P-384")
    return curveNamed(namedCurve);
  throw notSupported(`The curve ${namedCurve}`);
}

function read(
  format: string,
  input: Buffer | Jwk,
  { kind, derive }: Algorithm,
  given: Description,
): Material {
  if (!Buffer.isBuffer(input)) {
    if (kind !== "secret")
      return readJwk(input, input.d ? "private" : "public");
    if (input.kty !== "oct") throw invalid('Invalid JWK "kty" Parameter');
    if (!derive) return { kind, secret: field(input, "k") };
  } else if (kind === "secret") {
    if (format === "raw") return { kind, secret: Buffer.from(input) };
  } else if (format === "spki" || format === "pkcs8") {
    const key = readKey(input, format);
    if (typeOf(key) === FORMATS[format]) return key;
  } else if (format === "raw" && kind !== "rsa") {
    return publicCurveKey(kind === "ec" ? webCurve(given) : ED25519, input);
  }
  throw notSupported(`Importing this key as ${format}`);
}

function details(key: Material, name: string, given: Description): object {
  if (key.kind === "rsa")
    return {
      modulusLength: modulusBits(key),
      publicExponent: new Uint8Array(key.numbers[1]),
      hash: hashOf(given),
    };
  if (key.kind !== "secret") {
    if (key.kind === "ed25519") return {};
    if (key.curve !== webCurve(given)) throw invalid("Named curve mismatch");
    return { namedCurve: key.curve.jwk };
  }
  const length = 8 * key.secret.length;
  if (name === "HMAC") {
    if (length === 0 || (given.length ?? length) !== length)
      throw invalid("Invalid key length");
    return { hash: hashOf(given), length };
  }
  if (!name.startsWith("AES")) return {};
  if (!AES_BITS.includes(length)) throw invalid("Invalid key length");
  return { length };
}

function hashOf({ hash }: Description): Description {
  return { name: hashNamed(hash).name.replace("sha", "SHA-") };
}

function jwkAlgorithm({ algorithm }: CryptoKey): string | undefined {
  const size =
    (algorithm.hash as Description)?.name.slice(4) ?? algorithm.length;
  return algorithmOf(algorithm).jwk?.replace("#", size).replace(/-1$/, "");
}

function checkJwk(jwk: Jwk, key: CryptoKey): void {
  const { kind, sign } = algorithmOf(key.algorithm);
  const curve = `${key.algorithm.namedCurve}`.replace("P-", "ES");
  const signers = kind === "ec" ? [curve] : ["EdDSA", "Ed25519"];
  const own = jwkAlgorithm(key);
  const names = own ? [own] : sign ? signers : [jwk.alg];
  const operations = (jwk.key_ops ?? key.usages) as string[];
  if (jwk.alg !== undefined && !names.includes(jwk.alg as string))
    throw invalid('JWK "alg" does not match the requested algorithm');
  if (key.usages.length > 0 && jwk.use && jwk.use !== (sign ? "sig" : "enc"))
    throw invalid('Invalid JWK "use" Parameter');
  if (!key.usages.every((usage) => operations.includes(usage)))
    throw invalid("Key operations and usage mismatch");
  if (jwk.ext === false && key.extractable)
    throw invalid('JWK "ext" Parameter and extractable mismatch');
}

function invalid(message: string): Error {
  return new DOMException(message, "DataError");
}
