// The algorithms of Web Crypto that are allowed. Each operation is one of `node:crypto`.

import { Buffer } from "node:buffer";
import { equal } from "../../native/crypto.js";
import { diffieHellman } from "../agreement.js";
import { EMPTY, view } from "../arguments.js";
import { Cipheriv, Decipheriv } from "../cipher.js";
import { constants } from "../constants.js";
import { hkdfSync, pbkdf2Sync } from "../derive.js";
import { type Digest, digestNamed, macOf } from "../digests.js";
import { secretOf } from "../key.js";
import type { Material } from "../material.js";
import type { Direction } from "../modes.js";
import { privateDecrypt, publicEncrypt } from "../rsa.js";
import { sign, verify } from "../signature.js";
import { CryptoKey, type Description } from "./key.js";

type Operation = (given: Description, key: CryptoKey, data: Buffer) => Buffer;

export type Algorithm = {
  name: string;
  kind: Material["kind"];
  usages: string[];
  /** The `alg` of a JSON Web Key. `#` is the size of the hash, or else that of the key. */
  jwk?: string;
  sign?: Operation;
  verify?(
    given: Description,
    key: CryptoKey,
    data: Buffer,
    signature: Buffer,
  ): boolean;
  encrypt?: Operation;
  decrypt?: Operation;
  derive?(given: Description, key: CryptoKey, bits: number | null): Buffer;
};

const SIGNING = ["sign", "verify"];
const WRAPPING = ["wrapKey", "unwrapKey"];
const ENCRYPTING = ["encrypt", "decrypt", ...WRAPPING];
const DERIVING = ["deriveKey", "deriveBits"];
const KEY_WRAP_IV = Buffer.alloc(8, 0xa6);

const ALGORITHMS: Algorithm[] = [
  {
    name: "HMAC",
    kind: "secret",
    usages: SIGNING,
    jwk: "HS#",
    sign: (_, key, data) => mac(key, data),
    verify: (_, key, data, signature) => equal(mac(key, data), signature),
  },
  signing("RSASSA-PKCS1-v1_5", "rsa", "RS#", () => ({})),
  signing("RSA-PSS", "rsa", "PS#", (given) => ({
    padding: constants.RSA_PKCS1_PSS_PADDING,
    saltLength: unsignedMember(given, "saltLength"),
  })),
  signing("ECDSA", "ec", undefined, () => ({ dsaEncoding: "ieee-p1363" })),
  signing("Ed25519", "ed25519", undefined, () => ({})),
  {
    name: "RSA-OAEP",
    kind: "rsa",
    usages: ENCRYPTING,
    jwk: "RSA-OAEP-#",
    encrypt: (given, key, data) => publicEncrypt(oaep(given, key), data),
    decrypt: (given, key, data) => privateDecrypt(oaep(given, key), data),
  },
  aes("CBC", ENCRYPTING, (direction, given, key, data) =>
    run(cipher(direction, "cbc", key, view(given.iv)), data),
  ),
  aes("CTR", ENCRYPTING, counterMode),
  aes("GCM", ENCRYPTING, galoisMode),
  aes("KW", WRAPPING, (direction, _, key, data) =>
    run(cipher(direction, "wrap", key, KEY_WRAP_IV), data),
  ),
  {
    name: "PBKDF2",
    kind: "secret",
    usages: DERIVING,
    derive: (given, key, bits) =>
      pbkdf2Sync(
        secretOf(key),
        view(given.salt),
        unsignedMember(given, "iterations"),
        wholeBytes(bits),
        hashNamed(given.hash).name,
      ),
  },
  {
    name: "HKDF",
    kind: "secret",
    usages: DERIVING,
    derive: ({ hash, salt, info }, key, bits) =>
      view(
        hkdfSync(
          hashNamed(hash).name,
          key,
          view(salt),
          view(info),
          wholeBytes(bits),
        ),
      ),
  },
  { name: "ECDH", kind: "ec", usages: DERIVING, derive: agree },
];

export function described(value: unknown): Description {
  const given = (
    typeof value === "string" ? { name: value } : value
  ) as Description;
  if (typeof given?.name !== "string")
    throw new TypeError("The algorithm must be a name, or an object with one");
  return given;
}

export function algorithmOf(value: unknown): Algorithm {
  const { name } = described(value);
  const wanted = name.toUpperCase();
  const found = ALGORITHMS.find((it) => it.name.toUpperCase() === wanted);
  if (!found) throw notSupported(`The algorithm ${name}`);
  return found;
}

export function hashNamed(value: unknown): Digest {
  const { name } = described(value);
  if (!/^SHA-(1|256|384|512)$/i.test(name))
    throw notSupported(`The hash ${name}`);
  return digestNamed(name);
}

export function notSupported(what: string): Error {
  return new DOMException(
    `${what} is not supported in Dhow's Node.js runtime`,
    "NotSupportedError",
  );
}

function signing(
  name: string,
  kind: Material["kind"],
  jwk: string | undefined,
  options: (given: Description) => object,
): Algorithm {
  const hash = (given: Description, key: CryptoKey): string | null =>
    kind === "ed25519"
      ? null
      : hashNamed(kind === "rsa" ? key.algorithm.hash : given.hash).name;
  return {
    name,
    kind,
    usages: SIGNING,
    jwk,
    sign: (given, key, data) =>
      sign(hash(given, key), data, { key, ...options(given) }) as Buffer,
    verify: (given, key, data, signature) =>
      verify(hash(given, key), data, { key, ...options(given) }, signature) ===
      true,
  };
}

function aes(
  mode: string,
  usages: string[],
  apply: (direction: Direction, ...rest: Parameters<Operation>) => Buffer,
): Algorithm {
  return {
    name: `AES-${mode}`,
    kind: "secret",
    usages,
    jwk: `A#${mode}`,
    encrypt: (...args) => apply("encrypt", ...args),
    decrypt: (...args) => apply("decrypt", ...args),
  };
}

function counterMode(
  direction: Direction,
  given: Description,
  key: CryptoKey,
  data: Buffer,
): Buffer {
  const counter = view(given.counter);
  const bits = unsignedMember(given, "length");
  if (bits < 1 || bits > 128)
    throw new Error("The counter's length is invalid");
  const first = BigInt.asUintN(bits, BigInt(`0x0${counter.toString("hex")}`));
  if (first + BigInt(Math.ceil(data.length / 16)) > 1n << BigInt(bits))
    throw notSupported("A counter that wraps around");
  return run(cipher(direction, "ctr", key, counter), data);
}

function galoisMode(
  direction: Direction,
  { iv, additionalData = EMPTY, tagLength = 128 }: Description,
  key: CryptoKey,
  data: Buffer,
): Buffer {
  const size = Number(tagLength) / 8;
  const state = cipher(direction, "gcm", key, view(iv), size);
  state.setAAD(view(additionalData));
  if (direction === "encrypt")
    return Buffer.concat([run(state, data), state.getAuthTag()]);
  return run(state.setAuthTag(data.subarray(-size)), data.subarray(0, -size));
}

function cipher(
  direction: Direction,
  mode: string,
  key: CryptoKey,
  iv: Buffer,
  authTagLength?: number,
): Cipheriv {
  const bits = 8 * secretOf(key).length;
  const name = mode === "wrap" ? `aes${bits}-wrap` : `aes-${bits}-${mode}`;
  const type = direction === "encrypt" ? Cipheriv : Decipheriv;
  return new type(name, key, iv, { authTagLength });
}

function run(state: Cipheriv, data: Buffer): Buffer {
  return Buffer.concat([state.update(data), state.final()] as Buffer[]);
}

function mac(key: CryptoKey, data: Buffer): Buffer {
  return macOf(hashNamed(key.algorithm.hash).name, secretOf(key), data);
}

function oaep({ label = EMPTY }: Description, key: CryptoKey): object {
  const oaepHash = hashNamed(key.algorithm.hash).name;
  return { key, oaepHash, oaepLabel: view(label) };
}

function agree(
  given: Description,
  key: CryptoKey,
  bits: number | null,
): Buffer {
  const other = given.public;
  if (!(other instanceof CryptoKey))
    throw new TypeError("The algorithm's `public` must be a CryptoKey");
  if (other.type !== "public" || other.algorithm.name !== key.algorithm.name)
    throw new DOMException(
      "The other key does not match",
      "InvalidAccessError",
    );
  const secret = diffieHellman({ privateKey: key, publicKey: other }) as Buffer;
  if (bits === null) return secret;
  if (bits > 8 * secret.length) throw new Error("The length is too large");
  return secret.subarray(0, wholeBytes(bits));
}

function wholeBytes(bits: number | null): number {
  if (bits === null || bits < 0 || bits % 8 !== 0)
    throw new Error("The length must be a multiple of 8");
  return bits / 8;
}

function unsignedMember(given: Description, name: string): number {
  const value = Math.trunc(Number(given[name]));
  if (value >= 0) return value;
  throw new TypeError(`The algorithm's \`${name}\` is missing or negative`);
}
