// The hash functions that are allowed.

import { Buffer } from "node:buffer";
import { validateString } from "__wasm_rquickjs_builtin/internal/validators";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import { view } from "./arguments.js";

export type Digest = {
  name: string;
  size: number;
  blockSize: number;
  /** In hexadecimal DER. */
  oid: string;
};

const NIST = "6086480165030402";

const DIGESTS: Digest[] = [
  { name: "md5", size: 16, blockSize: 64, oid: "2a864886f70d0205" },
  { name: "ripemd160", size: 20, blockSize: 64, oid: "2b24030201" },
  { name: "sha1", size: 20, blockSize: 64, oid: "2b0e03021a" },
  { name: "sha224", size: 28, blockSize: 64, oid: `${NIST}04` },
  { name: "sha256", size: 32, blockSize: 64, oid: `${NIST}01` },
  { name: "sha384", size: 48, blockSize: 128, oid: `${NIST}02` },
  { name: "sha512", size: 64, blockSize: 128, oid: `${NIST}03` },
  { name: "sha3-224", size: 28, blockSize: 144, oid: `${NIST}07` },
  { name: "sha3-256", size: 32, blockSize: 136, oid: `${NIST}08` },
  { name: "sha3-384", size: 48, blockSize: 104, oid: `${NIST}09` },
  { name: "sha3-512", size: 64, blockSize: 72, oid: `${NIST}0a` },
];

const BY_NAME = new Map(DIGESTS.map((digest) => [digest.name, digest]));

export function getHashes(): string[] {
  return DIGESTS.flatMap(({ name }) => [
    name,
    `RSA-${name.toUpperCase()}`,
  ]).sort();
}

export function digestNamed(name: unknown, argument = "algorithm"): Digest {
  validateString(name, argument);
  const found =
    BY_NAME.get(name as string) ??
    BY_NAME.get(
      (name as string)
        .toLowerCase()
        .replace(/^rsa-|withrsaencryption$/, "")
        .replace(/^sha-/, "sha")
        .replace(/^rmd160$/, "ripemd160"),
    );
  if (!found) throw unsupported(`The digest ${name}`);
  return found;
}

export function digestOf({ name }: Digest, ...parts: Uint8Array[]): Buffer {
  return macOf(name, undefined, Buffer.concat(parts));
}

export function macOf(
  name: string,
  key: Uint8Array | undefined,
  data: Uint8Array,
): Buffer {
  const state = new native.Hash(name, key);
  state.update(data);
  return view(state.digest());
}
