// PBKDF2, scrypt and HKDF. Each checks its arguments at once, also in the form with a callback.

import { Buffer } from "node:buffer";
import {
  validateInt32,
  validateInteger,
  validateUint32,
} from "__wasm_rquickjs_builtin/internal/validators";
import * as native from "../native/crypto.js";
import {
  arrayBuffer,
  bytes,
  deliver,
  EMPTY,
  failure,
  view,
} from "./arguments.js";
import { digestNamed, macOf } from "./digests.js";
import { secretOf } from "./key.js";

const HKDF_INFO_BYTES_MAX = 1024;
const HKDF_BLOCKS_MAX = 255;
const SCRYPT_MEMORY_DEFAULT = 32 << 20;

type ScryptOptions = Record<string, number | undefined>;

export function pbkdf2Sync(
  password: unknown,
  salt: unknown,
  iterations: number,
  length: number,
  digest: unknown,
): Buffer {
  const { name } = digestNamed(digest, "digest");
  const secret = bytes(password, "password");
  const seed = bytes(salt, "salt");
  validateInt32(iterations, "iterations", 1);
  validateInt32(length, "keylen", 0);
  return view(native.pbkdf2(name, secret, seed, iterations, length));
}

export function scryptSync(
  password: unknown,
  salt: unknown,
  length: number,
  given?: ScryptOptions | null,
): Buffer {
  const options = given ?? {};
  const secret = bytes(password, "password");
  const seed = bytes(salt, "salt");
  validateInt32(length, "keylen", 0);
  const cost = parameter(options, "N", "cost") || 16_384;
  const blockSize = parameter(options, "r", "blockSize") || 8;
  const lanes = parameter(options, "p", "parallelization") || 1;
  if (options.maxmem !== undefined)
    validateInteger(options.maxmem, "maxmem", 0);
  const memory = 128 * blockSize * (cost + 2 + lanes);
  if (memory > (options.maxmem || SCRYPT_MEMORY_DEFAULT))
    throw invalidScrypt(": memory limit exceeded");
  const exponent = 31 - Math.clz32(cost);
  if (cost < 2 || cost !== 2 ** exponent) throw invalidScrypt();
  const key = native.scrypt(secret, seed, exponent, blockSize, lanes, length);
  if (!key) throw invalidScrypt();
  return view(key);
}

export function hkdfSync(
  digest: unknown,
  key: unknown,
  salt: unknown,
  info: unknown,
  length: number,
): ArrayBuffer {
  const { name, size } = digestNamed(digest, "digest");
  const extracted = macOf(name, bytes(salt, "salt"), secretOf(key));
  const context = bytes(info, "info");
  validateInteger(length, "length", 0);
  validateInteger(context.length, "info", 0, HKDF_INFO_BYTES_MAX);
  if (length > HKDF_BLOCKS_MAX * size)
    throw failure(
      "ERR_CRYPTO_INVALID_KEYLEN",
      "Invalid key length",
      RangeError,
    );
  const blocks: Buffer[] = [];
  while (blocks.length * size < length) {
    const counter = Buffer.of(blocks.length + 1);
    const input = Buffer.concat([blocks.at(-1) ?? EMPTY, context, counter]);
    blocks.push(macOf(name, extracted, input));
  }
  return arrayBuffer(Buffer.concat(blocks).subarray(0, length));
}

export const pbkdf2 = withCallback(pbkdf2Sync);
export const scrypt = withCallback(scryptSync);
export const hkdf = withCallback(hkdfSync);

function withCallback(
  derive: (...args: never[]) => unknown,
): (...args: unknown[]) => void {
  return (...args) => {
    const callback = typeof args.at(-1) === "function" ? args.pop() : undefined;
    const key = derive(...(args as never[]));
    deliver(callback, () => key);
  };
}

function parameter(
  options: ScryptOptions,
  short: string,
  long: string,
): number | undefined {
  const given = [short, long].filter((name) => options[name] !== undefined);
  for (const name of given) validateUint32(options[name], name);
  if (given.length > 1)
    throw failure(
      "ERR_CRYPTO_SCRYPT_INVALID_PARAMETER",
      "Invalid scrypt parameter",
    );
  return options[given[0]];
}

function invalidScrypt(detail = ""): Error {
  return failure(
    "ERR_CRYPTO_INVALID_SCRYPT_PARAMS",
    `Invalid scrypt params${detail}`,
    RangeError,
  );
}
