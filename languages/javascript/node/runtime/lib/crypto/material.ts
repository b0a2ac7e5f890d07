// The kinds of keys that are allowed. Each is checked when it is made, and owns its bytes.

import { Buffer } from "node:buffer";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import { failure, fixed, trimmed, view } from "./arguments.js";
import { random } from "./random.js";

export type Curve = {
  name: string;
  /** Its name in a JSON Web Key. */
  jwk: string;
  oid: string;
  /** The bytes of a secret, and of a coordinate. */
  size: number;
  math: native.Curve;
};

export type SecretKey = { kind: "secret"; secret: Buffer };
/** The numbers are in the order of PKCS #1. A public key has two. */
export type RsaKey = { kind: "rsa"; numbers: Buffer[]; math: native.Rsa };
export type CurveKey = {
  kind: "ec" | "ed25519";
  curve: Curve;
  point: Buffer;
  secret?: Buffer;
};
export type PairKey = RsaKey | CurveKey;
export type Material = SecretKey | PairKey;

export const CURVES: Curve[] = [
  { name: "prime256v1", jwk: "P-256", oid: "2a8648ce3d030107", size: 32 },
  { name: "secp256k1", jwk: "secp256k1", oid: "2b8104000a", size: 32 },
  { name: "secp384r1", jwk: "P-384", oid: "2b81040022", size: 48 },
].map((curve) => ({ ...curve, math: new native.Curve(curve.name) }));

export const ED25519: Curve = {
  name: "ed25519",
  jwk: "Ed25519",
  oid: "2b6570",
  size: 32,
  math: new native.Curve("ed25519"),
};

export function curveNamed(name: unknown): Curve {
  const found = CURVES.find((it) => it.name === name || it.jwk === name);
  if (!found) throw unsupported(`The curve ${name}`);
  return found;
}

export function rsaKey(given: Uint8Array[]): RsaKey {
  const numbers = given.map((number) => Buffer.from(trimmed(number)));
  return { kind: "rsa", numbers, math: new native.Rsa(numbers) };
}

export function privateCurveKey(curve: Curve, given: Uint8Array): CurveKey {
  const isEdwards = curve === ED25519;
  const secret = isEdwards ? Buffer.from(given) : fixed(given, curve.size);
  const point = curve.math.publicKey(secret);
  if (!point)
    throw failure(
      "ERR_CRYPTO_INVALID_KEYTYPE",
      "Private key is not valid for specified curve.",
      RangeError,
    );
  const kind = isEdwards ? "ed25519" : "ec";
  return { kind, curve, point: view(point), secret };
}

export function publicCurveKey(curve: Curve, given: Uint8Array): CurveKey {
  if (curve === ED25519 && given.length === curve.size)
    return { kind: "ed25519", curve, point: Buffer.from(given) };
  const point = curve.math.decompress(given);
  if (!point)
    throw failure(
      "ERR_CRYPTO_ECDH_INVALID_PUBLIC_KEY",
      "Public key is not valid for specified curve",
    );
  return { kind: "ec", curve, point: view(point) };
}

export function randomCurveKey(curve: Curve): CurveKey {
  // Fewer than one draw in 2^32 is beyond the order of a curve.
  for (;;) {
    const secret = random(curve.size);
    if (curve.math.publicKey(secret)) return privateCurveKey(curve, secret);
  }
}

export function typeOf(key: Material): "private" | "public" | "secret" {
  if (key.kind === "secret") return "secret";
  const hasSecret = key.kind === "rsa" ? key.numbers.length > 2 : key.secret;
  return hasSecret ? "private" : "public";
}

export function publicPart(key: PairKey): PairKey {
  if (typeOf(key) === "public") return key;
  return key.kind === "rsa"
    ? rsaKey(key.numbers.slice(0, 2))
    : { ...key, secret: undefined };
}

export function modulusBits({ numbers: [modulus] }: RsaKey): number {
  return 8 * modulus.length - (Math.clz32(modulus[0]) - 24);
}
