// Keys in DER.

import { Buffer } from "node:buffer";
import { type Element, elements, members, TAG } from "../tls/der.js";
import { unsupported } from "../unsupported.js";
import { EMPTY, failure, trimmed } from "./arguments.js";
import {
  CURVES,
  type Curve,
  type CurveKey,
  ED25519,
  type PairKey,
  privateCurveKey,
  publicCurveKey,
  rsaKey,
  typeOf,
} from "./material.js";

export type Structure = "certificate" | "pkcs1" | "pkcs8" | "sec1" | "spki";

export const OCTETS = 4;
export const NULL = Buffer.of(5, 0);
const BITS = 3;
const OID = 6;
const FIRST_OPTION = 0xa0;
const SECOND_OPTION = 0xa1;

const RSA = "2a864886f70d010101";
const EC = "2a8648ce3d0201";

export function readKey(der: Buffer, structure: Structure): PairKey {
  const parts = sequenceOf(der);
  if (structure === "certificate") {
    const fields = sequenceOf(parts[0]?.whole);
    const hasVersion = fields[0]?.tag === FIRST_OPTION;
    return readKey(fields[hasVersion ? 6 : 5]?.whole, "spki");
  }
  if (structure === "pkcs1") {
    const numbers = parts.map((it) => contentOf(it, TAG.integer));
    if (numbers.length === 2) return rsaKey(numbers);
    if (numbers.length === 9) return rsaKey(numbers.slice(1));
    throw undecodable();
  }
  if (structure === "sec1") {
    const curve = parts.find(({ tag }) => tag === FIRST_OPTION)?.content;
    const secret = contentOf(parts[1], OCTETS);
    return privateCurveKey(curveOf(curve && elements(curve)[0]), secret);
  }
  const isPrivate = structure === "pkcs8";
  const [header, body] = isPrivate ? parts.slice(1) : parts;
  const key = isPrivate
    ? contentOf(body, OCTETS)
    : contentOf(body, BITS).subarray(1);
  const [algorithm, parameter] = sequenceOf(header.whole);
  if (oidOf(algorithm) === RSA) return readKey(key, "pkcs1");
  if (![EC, ED25519.oid].includes(oidOf(algorithm)))
    throw unsupported("A key that is not of the type rsa, ec or ed25519");
  const curve = oidOf(algorithm) === EC ? curveOf(parameter) : ED25519;
  if (!isPrivate) return publicCurveKey(curve, key);
  const secret = curve === ED25519 ? elements(key)[0] : sequenceOf(key)[1];
  return privateCurveKey(curve, contentOf(secret, OCTETS));
}

/** The structure must suit the key. */
export function writeKey(key: PairKey, structure: Structure): Buffer {
  if (key.kind === "rsa") {
    const version = typeOf(key) === "private" ? [EMPTY] : [];
    const own = sequence(...[...version, ...key.numbers].map(integer));
    if (structure === "pkcs1") return own;
    return wrap(sequence(oid(RSA), NULL), own, structure);
  }
  if (structure === "sec1")
    return sec1(key, element(FIRST_OPTION, oid(key.curve.oid)));
  const prefix = key.kind === "ec" ? [oid(EC)] : [];
  const header = sequence(...prefix, oid(key.curve.oid));
  if (!key.secret) return wrap(header, key.point, structure);
  const own = key.kind === "ec" ? sec1(key) : element(OCTETS, key.secret);
  return wrap(header, own, structure);
}

export function element(tag: number, ...parts: Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  const size = content.length;
  const long = unsigned(size);
  const length = size < 0x80 ? [size] : [0x80 + long.length, ...long];
  return Buffer.concat([Buffer.of(tag, ...length), content]);
}

export function sequence(...parts: Uint8Array[]): Buffer {
  return element(TAG.sequence, ...parts);
}

export function integer(number: Uint8Array): Buffer {
  const digits = trimmed(number);
  const sign = digits[0] < 0x80 ? EMPTY : Buffer.of(0);
  return element(TAG.integer, sign, digits);
}

export function oid(hex: string): Buffer {
  return element(OID, Buffer.from(hex, "hex"));
}

export function unsigned(value: number): Buffer {
  const field = Buffer.alloc(4);
  field.writeUInt32BE(value);
  return trimmed(field);
}

export function sequenceOf(der: Buffer | undefined): Element[] {
  try {
    if (der?.[0] === TAG.sequence) return members(der);
  } catch {
    // The lengths in it are wrong.
  }
  throw undecodable();
}

export function contentOf(found: Element | undefined, tag: number): Buffer {
  if (found?.tag !== tag) throw undecodable();
  return found.content;
}

export function oidOf(found: Element | undefined): string {
  return contentOf(found, OID).toString("hex");
}

export function undecodable(): Error {
  return failure(
    "ERR_OSSL_UNSUPPORTED",
    "error:1E08010C:DECODER routines::unsupported",
  );
}

function curveOf(parameter: Element | undefined): Curve {
  const id = parameter?.tag === OID && oidOf(parameter);
  const found = CURVES.find((curve) => curve.oid === id);
  if (found) return found;
  throw unsupported("A key whose curve is not P-256, P-384 or secp256k1");
}

function wrap(header: Buffer, key: Buffer, structure: Structure): Buffer {
  return structure === "pkcs8"
    ? sequence(integer(EMPTY), header, element(OCTETS, key))
    : sequence(header, element(BITS, Buffer.of(0), key));
}

function sec1({ secret = EMPTY, point }: CurveKey, curve = EMPTY): Buffer {
  return sequence(
    integer(Buffer.of(1)),
    element(OCTETS, secret),
    curve,
    element(SECOND_OPTION, element(BITS, Buffer.of(0), point)),
  );
}
