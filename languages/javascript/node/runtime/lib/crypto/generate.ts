// New keys.

import { promisify } from "node:util";
import { ERR_INVALID_ARG_VALUE } from "__wasm_rquickjs_builtin/internal/errors";
import {
  validateFunction,
  validateInteger,
  validateObject,
  validateString,
  validateUint32,
} from "__wasm_rquickjs_builtin/internal/validators";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import { deliver } from "./arguments.js";
import { type Encoding, exportPair, type KeyObject, keyObject } from "./key.js";
import {
  curveNamed,
  ED25519,
  type PairKey,
  publicPart,
  randomCurveKey,
  rsaKey,
} from "./material.js";
import { random } from "./random.js";

type Options = {
  modulusLength?: number;
  publicExponent?: number;
  namedCurve?: string;
  paramEncoding?: string;
  publicKeyEncoding?: Encoding;
  privateKeyEncoding?: Encoding;
};

type Pair = { publicKey: unknown; privateKey: unknown };

export const AES_BITS = [128, 192, 256];
const RSA_EXPONENT = 65_537;
/** OpenSSL's limits. */
const RSA_BITS_MIN = 512;
const RSA_BITS_MAX = 16_384;

export function randomPair(type: unknown, options?: Options): PairKey {
  validateString(type, "type");
  if (type === "ed25519") return randomCurveKey(ED25519);
  if (type !== "ec" && type !== "rsa")
    throw unsupported(`A key of the type ${type}`);
  validateObject(options, "options");
  const {
    namedCurve,
    paramEncoding,
    modulusLength = 0,
    publicExponent = RSA_EXPONENT,
  } = options as Options;
  if (type === "ec") {
    validateString(namedCurve, "options.namedCurve");
    if ((paramEncoding ?? "named") !== "named")
      throw unsupported(`The \`paramEncoding\` ${paramEncoding}`);
    return randomCurveKey(curveNamed(namedCurve));
  }
  validateInteger(
    modulusLength,
    "options.modulusLength",
    RSA_BITS_MIN,
    RSA_BITS_MAX,
  );
  validateUint32(publicExponent, "options.publicExponent");
  if (publicExponent !== RSA_EXPONENT)
    throw unsupported(`Generating a key with the exponent ${publicExponent}`);
  return rsaKey(native.Rsa.generate(modulusLength, publicExponent) ?? []);
}

export function generateKeyPairSync(type: unknown, options?: Options): Pair {
  const key = randomPair(type, options);
  const encoded = (part: PairKey, encoding?: Encoding): unknown =>
    (encoding ?? undefined) === undefined
      ? keyObject(part)
      : exportPair(part, encoding as Encoding);
  return {
    publicKey: encoded(publicPart(key), options?.publicKeyEncoding),
    privateKey: encoded(key, options?.privateKeyEncoding),
  };
}

export function generateKeyPair(type: unknown, ...rest: unknown[]): void {
  const callback = rest.pop() as (...results: unknown[]) => void;
  validateFunction(callback, "callback");
  const pair = generateKeyPairSync(type, rest[0] as Options);
  setImmediate(callback, null, pair.publicKey, pair.privateKey);
}

Object.defineProperty(generateKeyPair, promisify.custom, {
  value: async (type: unknown, options?: Options) =>
    generateKeyPairSync(type, options),
});

export function generateKeySync(
  type: unknown,
  options: { length: number },
): KeyObject {
  validateString(type, "type");
  validateObject(options, "options");
  const { length } = options;
  if (type === "hmac")
    validateInteger(length, "options.length", 8, 2 ** 31 - 1);
  else if (type !== "aes") throw new ERR_INVALID_ARG_VALUE("type", type);
  else if (!AES_BITS.includes(length))
    throw new ERR_INVALID_ARG_VALUE("options.length", length);
  return keyObject({ kind: "secret", secret: random(length >> 3) });
}

export function generateKey(
  type: unknown,
  options: { length: number },
  callback: unknown,
): void {
  const key = generateKeySync(type, options);
  deliver(callback, () => key);
}
