// The paddings of RSA, after RFC 8017.

import { Buffer } from "node:buffer";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import { bytes, EMPTY, failure, fixed, view, xor } from "./arguments.js";
import { constants } from "./constants.js";
import { element, NULL, OCTETS, oid, sequence, unsigned } from "./der.js";
import { type Digest, digestNamed, digestOf } from "./digests.js";
import { pairOf } from "./key.js";
import { modulusBits, type RsaKey } from "./material.js";
import { random } from "./random.js";

export type Padding = { padding?: number; saltLength?: number };

type Options = {
  padding?: number;
  oaepHash?: string;
  oaepLabel?: unknown;
  encoding?: string;
};

const {
  RSA_NO_PADDING: NONE,
  RSA_PKCS1_OAEP_PADDING: OAEP,
  RSA_PKCS1_PADDING: PKCS1,
  RSA_PKCS1_PSS_PADDING: PSS,
  RSA_PSS_SALTLEN_AUTO: SALT_ANY,
  RSA_PSS_SALTLEN_DIGEST: SALT_AS_DIGEST,
} = constants;

const PKCS1_FILLER_MIN = 8;
const PSS_TRAILER = 0xbc;

export function signRsa(
  key: RsaKey,
  digest: Digest,
  hash: Buffer,
  { padding = PKCS1, saltLength = SALT_ANY }: Padding,
): Buffer {
  if (padding === PKCS1)
    return applyPrivate(key, signedBlock(key, digest, hash));
  if (padding !== PSS) throw unknownPadding(padding);
  const room = pssSize(key) - digest.size - 2;
  const named = { [SALT_ANY]: room, [SALT_AS_DIGEST]: digest.size };
  const length = named[saltLength] ?? saltLength;
  if (length < 0 || length > room) throw tooLarge();
  return applyPrivate(key, pssBlock(key, digest, hash, random(length)));
}

/** Builds the block that a valid signature has, and compares, so that no parser can be lenient. */
export function verifyRsa(
  key: RsaKey,
  digest: Digest,
  hash: Buffer,
  signature: Buffer,
  { padding = PKCS1, saltLength = SALT_ANY }: Padding,
): boolean {
  if (padding !== PKCS1 && padding !== PSS) throw unknownPadding(padding);
  const block =
    signature.length === sizeOf(key) && key.math.applyPublic(signature);
  if (!block) return false;
  if (padding === PKCS1)
    return native.equal(block, signedBlock(key, digest, hash));
  const encoded = view(block).subarray(-pssSize(key), -1);
  const data = masked(
    encoded.subarray(0, -digest.size),
    encoded.subarray(-digest.size),
    digest,
  );
  data[0] &= pssTopBits(key);
  const separator = data.findIndex((byte) => byte !== 0);
  if (separator < 0) return false;
  const salt = data.subarray(separator + 1);
  const named = { [SALT_ANY]: salt.length, [SALT_AS_DIGEST]: digest.size };
  return (
    salt.length === (named[saltLength] ?? saltLength) &&
    native.equal(block, pssBlock(key, digest, hash, salt))
  );
}

export function publicEncrypt(source: unknown, input: unknown): Buffer {
  const { key, data, options } = read(source, input, "public");
  const { padding = OAEP } = options;
  if (padding === NONE) return applyPublic(key, data);
  if (padding === PKCS1) {
    const filler = random(pkcs1Room(key, data));
    for (let index = 0; index < filler.length; index++)
      while (filler[index] === 0) filler[index] = random(1)[0];
    return applyPublic(key, pkcs1Block(2, filler, data));
  }
  if (padding !== OAEP) throw unknownPadding(padding);
  const { digest, label } = oaepOf(options);
  const room = sizeOf(key) - 2 * digest.size - 2 - data.length;
  if (room < 0) throw tooLarge();
  const seed = random(digest.size);
  const plain = Buffer.concat([label, Buffer.alloc(room), Buffer.of(1), data]);
  const body = masked(plain, seed, digest);
  const block = Buffer.concat([Buffer.of(0), masked(seed, body, digest), body]);
  return applyPublic(key, block);
}

export function privateDecrypt(source: unknown, input: unknown): Buffer {
  const { key, data, options } = read(source, input, "private");
  const { padding = OAEP } = options;
  // Whether a block in PKCS #1 v1.5 is valid tells a client about the key, so Node.js refuses that too.
  if (padding !== OAEP && padding !== NONE) throw unknownPadding(padding);
  const block = applyPrivate(key, fixed(data, sizeOf(key)));
  if (padding === NONE) return block;
  const { digest, label } = oaepOf(options);
  const body = block.subarray(1 + digest.size);
  const seed = masked(block.subarray(1, 1 + digest.size), body, digest);
  const plain = masked(body, seed, digest);
  const rest = plain.subarray(digest.size);
  const separator = rest.findIndex((byte) => byte !== 0);
  // One comparison and one error for all faults.
  const found = Buffer.of(
    block[0],
    rest[separator],
    ...plain.subarray(0, digest.size),
  );
  if (native.equal(found, Buffer.of(0, 1, ...label)))
    return rest.subarray(separator + 1);
  throw failure(
    "ERR_OSSL_RSA_OAEP_DECODING_ERROR",
    "error:02000079:rsa routines::oaep decoding error",
  );
}

export function privateEncrypt(source: unknown, input: unknown): Buffer {
  const { key, data, options } = read(source, input, "private");
  const { padding = PKCS1 } = options;
  if (padding !== PKCS1 && padding !== NONE) throw unknownPadding(padding);
  return applyPrivate(key, padding === NONE ? data : filledBlock(key, data));
}

export function publicDecrypt(source: unknown, input: unknown): Buffer {
  const { key, data, options } = read(source, input, "public");
  const { padding = PKCS1 } = options;
  if (padding !== PKCS1 && padding !== NONE) throw unknownPadding(padding);
  const block = applyPublic(key, fixed(data, sizeOf(key)));
  if (padding === NONE) return block;
  const start = block.indexOf(0, 2 + PKCS1_FILLER_MIN) + 1;
  const message = block.subarray(start);
  if (start > 0 && block.equals(filledBlock(key, message))) return message;
  throw failure(
    "ERR_OSSL_RSA_INVALID_PADDING",
    "error:0200008A:rsa routines::invalid padding",
  );
}

function read(
  source: unknown,
  input: unknown,
  wanted: "private" | "public",
): { key: RsaKey; data: Buffer; options: Options } {
  const key = pairOf(source, wanted);
  if (key.kind !== "rsa")
    throw unsupported(`Encrypting with a key of the type ${key.kind}`);
  const options = source as Options;
  return { key, data: bytes(input, "buffer", options.encoding), options };
}

function oaepOf({ oaepHash = "sha1", oaepLabel = EMPTY, encoding }: Options): {
  digest: Digest;
  label: Buffer;
} {
  const digest = digestNamed(oaepHash, "key.oaepHash");
  const label = digestOf(digest, bytes(oaepLabel, "key.oaepLabel", encoding));
  return { digest, label };
}

function signedBlock(key: RsaKey, digest: Digest, hash: Buffer): Buffer {
  const info = sequence(sequence(oid(digest.oid), NULL), element(OCTETS, hash));
  return filledBlock(key, info);
}

function filledBlock(key: RsaKey, data: Buffer): Buffer {
  return pkcs1Block(1, Buffer.alloc(pkcs1Room(key, data), 0xff), data);
}

function pkcs1Block(type: number, filler: Buffer, data: Buffer): Buffer {
  return Buffer.concat([Buffer.of(0, type), filler, Buffer.of(0), data]);
}

function pkcs1Room(key: RsaKey, data: Buffer): number {
  const room = sizeOf(key) - 3 - data.length;
  if (room < PKCS1_FILLER_MIN) throw tooLarge();
  return room;
}

function pssBlock(
  key: RsaKey,
  digest: Digest,
  hash: Buffer,
  salt: Buffer,
): Buffer {
  const seed = digestOf(digest, Buffer.alloc(8), hash, salt);
  const size = pssSize(key) - digest.size - 1;
  const data = masked(fixed(Buffer.of(1, ...salt), size), seed, digest);
  data[0] &= pssTopBits(key);
  return fixed(
    Buffer.concat([data, seed, Buffer.of(PSS_TRAILER)]),
    sizeOf(key),
  );
}

/** A block of PSS has one bit less than the modulus. */
function pssSize(key: RsaKey): number {
  return Math.ceil((modulusBits(key) - 1) / 8);
}

function pssTopBits(key: RsaKey): number {
  return 0xff >> (8 * pssSize(key) - (modulusBits(key) - 1));
}

/** Applies the mask of MGF1. */
function masked(data: Buffer, seed: Buffer, digest: Digest): Buffer {
  const blocks = Array.from(
    { length: Math.ceil(data.length / digest.size) },
    (_, index) => digestOf(digest, seed, fixed(unsigned(index), 4)),
  );
  return xor(data, Buffer.concat(blocks));
}

function sizeOf(key: RsaKey): number {
  return key.numbers[0].length;
}

function applyPublic(key: RsaKey, block: Buffer): Buffer {
  const result = block.length === sizeOf(key) && key.math.applyPublic(block);
  if (!result) throw tooLarge();
  return view(result);
}

function applyPrivate(key: RsaKey, block: Buffer): Buffer {
  const result = block.length === sizeOf(key) && key.math.applyPrivate(block);
  if (!result) throw tooLarge();
  return view(result);
}

function tooLarge(): Error {
  return failure(
    "ERR_OSSL_RSA_DATA_TOO_LARGE_FOR_KEY_SIZE",
    "error:0200006E:rsa routines::data too large for key size",
  );
}

function unknownPadding(padding: unknown): Error {
  return unsupported(`The RSA padding ${padding} in this operation`);
}
