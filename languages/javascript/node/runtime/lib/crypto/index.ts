// The public names of `crypto`. A combination of algorithm, key and option works only if
// `tests/node/cases/support/comparison.js` compares it with Node.js. All others throw.

import { equal } from "../native/crypto.js";
import { refused, unsupported } from "../unsupported.js";
import { diffieHellman, ECDH as ECDHClass } from "./agreement.js";
import { callable, failure, view } from "./arguments.js";
import {
  Cipheriv as CipherivClass,
  Decipheriv as DecipherivClass,
} from "./cipher.js";
import { constants } from "./constants.js";
import {
  hkdf,
  hkdfSync,
  pbkdf2,
  pbkdf2Sync,
  scrypt,
  scryptSync,
} from "./derive.js";
import { getHashes } from "./digests.js";
import {
  generateKey,
  generateKeyPair,
  generateKeyPairSync,
  generateKeySync,
} from "./generate.js";
import { Hash as HashClass, Hmac as HmacClass, hash } from "./hash.js";
import {
  createPrivateKey,
  createPublicKey,
  createSecretKey,
  KeyObject,
} from "./key.js";
import { CURVES } from "./material.js";
import { getCiphers, suiteNamed } from "./modes.js";
import {
  getRandomValues,
  randomBytes,
  randomFill,
  randomFillSync,
  randomInt,
  randomUUID,
} from "./random.js";
import {
  privateDecrypt,
  privateEncrypt,
  publicDecrypt,
  publicEncrypt,
} from "./rsa.js";
import {
  Sign as SignClass,
  sign,
  Verify as VerifyClass,
  verify,
} from "./signature.js";
import { subtle, crypto as webcrypto } from "./web/index.js";

function timingSafeEqual(left: unknown, right: unknown): boolean {
  const first = view(left, "buf1");
  const second = view(right, "buf2");
  if (first.length === second.length) return equal(first, second);
  throw failure(
    "ERR_CRYPTO_TIMING_SAFE_EQUAL_LENGTH",
    "Input buffers must have the same byte length",
    RangeError,
  );
}

function getCipherInfo(cipher: unknown, options?: unknown): object {
  if (options !== undefined) throw unsupported("`getCipherInfo` with options");
  const { name, mode, keyLength, ivLength, blockSize } = suiteNamed(cipher);
  return {
    name,
    mode,
    keyLength,
    ...(ivLength && { ivLength }),
    ...(mode !== "stream" && { blockSize }),
  };
}

function factory(
  type: new (...args: never[]) => object,
): (...args: never[]) => object {
  return (...args) => new type(...args);
}

export const all = {
  Certificate: refused("`crypto.Certificate`"),
  checkPrime: refused("`crypto.checkPrime`"),
  checkPrimeSync: refused("`crypto.checkPrimeSync`"),
  Cipheriv: callable(CipherivClass),
  constants,
  createCipheriv: factory(CipherivClass),
  createDecipheriv: factory(DecipherivClass),
  createDiffieHellman: refused("`crypto.createDiffieHellman`"),
  createDiffieHellmanGroup: refused("`crypto.createDiffieHellmanGroup`"),
  createECDH: factory(ECDHClass),
  createHash: factory(HashClass),
  createHmac: factory(HmacClass),
  createPrivateKey,
  createPublicKey,
  createSecretKey,
  createSign: factory(SignClass),
  createVerify: factory(VerifyClass),
  Decipheriv: callable(DecipherivClass),
  diffieHellman,
  DiffieHellman: refused("`crypto.DiffieHellman`"),
  DiffieHellmanGroup: refused("`crypto.DiffieHellmanGroup`"),
  ECDH: callable(ECDHClass),
  generateKey,
  generateKeyPair,
  generateKeyPairSync,
  generateKeySync,
  generatePrime: refused("`crypto.generatePrime`"),
  generatePrimeSync: refused("`crypto.generatePrimeSync`"),
  getCipherInfo,
  getCiphers,
  getCurves: (): string[] => CURVES.map(({ name }) => name),
  getDiffieHellman: refused("`crypto.getDiffieHellman`"),
  getFips: (): number => 0,
  getHashes,
  getRandomValues,
  hash,
  Hash: callable(HashClass),
  hkdf,
  hkdfSync,
  Hmac: callable(HmacClass),
  KeyObject,
  pbkdf2,
  pbkdf2Sync,
  privateDecrypt,
  privateEncrypt,
  prng: randomBytes,
  pseudoRandomBytes: randomBytes,
  publicDecrypt,
  publicEncrypt,
  randomBytes,
  randomFill,
  randomFillSync,
  randomInt,
  randomUUID,
  rng: randomBytes,
  scrypt,
  scryptSync,
  secureHeapUsed: refused("`crypto.secureHeapUsed`"),
  setEngine: refused("`crypto.setEngine`"),
  setFips: refused("`crypto.setFips`"),
  sign,
  Sign: callable(SignClass),
  subtle,
  timingSafeEqual,
  verify,
  Verify: callable(VerifyClass),
  webcrypto,
  X509Certificate: refused("`crypto.X509Certificate`"),
};

Object.defineProperty(all, "fips", { get: all.getFips, set: all.setFips });
