// JSON Web Keys.

import { Buffer } from "node:buffer";
import {
  validateObject,
  validateString,
} from "__wasm_rquickjs_builtin/internal/validators";
import { unsupported } from "../unsupported.js";
import { failure, fixed } from "./arguments.js";
import {
  curveNamed,
  ED25519,
  type Material,
  type PairKey,
  privateCurveKey,
  publicCurveKey,
  rsaKey,
} from "./material.js";

export type Jwk = Record<string, unknown>;

const RSA_FIELDS = ["n", "e", "d", "p", "q", "dp", "dq", "qi"];
const UNCOMPRESSED = Buffer.of(4);

export function readJwk(jwk: Jwk, wanted: "private" | "public"): PairKey {
  validateObject(jwk, "key.key");
  const isPrivate = wanted === "private";
  if (jwk.kty === "RSA")
    return rsaKey(
      RSA_FIELDS.slice(0, isPrivate ? undefined : 2).map((it) =>
        field(jwk, it),
      ),
    );
  if (jwk.kty === "OKP" && jwk.crv === ED25519.jwk)
    return isPrivate
      ? privateCurveKey(ED25519, field(jwk, "d"))
      : publicCurveKey(ED25519, field(jwk, "x"));
  if (jwk.kty !== "EC")
    throw unsupported(`A key of the type ${jwk.crv ?? jwk.kty}`);
  const curve = curveNamed(jwk.crv);
  const coordinates = ["x", "y"].map((it) => fixed(field(jwk, it), curve.size));
  const point = Buffer.concat([UNCOMPRESSED, ...coordinates]);
  if (!isPrivate) return publicCurveKey(curve, point);
  const key = privateCurveKey(curve, field(jwk, "d"));
  if (key.point.equals(point)) return key;
  throw failure("ERR_CRYPTO_INVALID_JWK", "Invalid JWK EC key", TypeError);
}

export function writeJwk(key: Material): Jwk {
  if (key.kind === "secret") return { kty: "oct", k: text(key.secret) };
  if (key.kind === "rsa") {
    const fields = key.numbers.map((it, index) => [
      RSA_FIELDS[index],
      text(it),
    ]);
    return { kty: "RSA", ...Object.fromEntries(fields) };
  }
  const { curve, point, secret } = key;
  const d = secret && { d: text(secret) };
  if (curve === ED25519)
    return { crv: curve.jwk, ...d, x: text(point), kty: "OKP" };
  const x = text(point.subarray(1, -curve.size));
  const y = text(point.subarray(-curve.size));
  return { kty: "EC", x, y, crv: curve.jwk, ...d };
}

export function field(jwk: Jwk, name: string): Buffer {
  validateString(jwk[name], `key.${name}`);
  return Buffer.from(jwk[name] as string, "base64url");
}

function text(bytes: Buffer): string {
  return bytes.toString("base64url");
}
