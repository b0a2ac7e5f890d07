// The ciphers that are allowed, and their modes of operation.

import { Buffer } from "node:buffer";
import { validateString } from "__wasm_rquickjs_builtin/internal/validators";
import * as native from "../native/crypto.js";
import { unsupported } from "../unsupported.js";
import { EMPTY, failure, view } from "./arguments.js";

export type Direction = "decrypt" | "encrypt";

export type Suite = {
  name: string;
  family: "aes" | "chacha20" | "des";
  mode: "cbc" | "ctr" | "ecb" | "gcm" | "stream" | "wrap";
  keyLength: number;
  ivLength: number;
  blockSize: number;
};

export interface Mode {
  update(data: Buffer): Buffer;
  final(): Buffer;
}

export const TAG_BYTES = 16;

const AES_MODES = [
  { mode: "cbc", ivLength: 16, blockSize: 16 },
  { mode: "ctr", ivLength: 16, blockSize: 1 },
  { mode: "ecb", ivLength: 0, blockSize: 16 },
  { mode: "gcm", ivLength: 12, blockSize: 1 },
  { mode: "wrap", ivLength: 8, blockSize: 8 },
] as const;

const SUITES = new Map<string, Suite>();
for (const bits of [128, 192, 256]) {
  for (const shape of AES_MODES) {
    const isWrap = shape.mode === "wrap";
    const name = isWrap ? `id-aes${bits}-wrap` : `aes-${bits}-${shape.mode}`;
    const suite: Suite = { name, family: "aes", keyLength: bits / 8, ...shape };
    SUITES.set(name, suite);
    if (isWrap) SUITES.set(`aes${bits}-wrap`, suite);
    if (shape.mode === "cbc") SUITES.set(`aes${bits}`, suite);
  }
}
SUITES.set("chacha20-poly1305", {
  name: "chacha20-poly1305",
  family: "chacha20",
  mode: "stream",
  keyLength: 32,
  ivLength: 12,
  blockSize: 1,
});
SUITES.set("des-ede3-cbc", {
  name: "des-ede3-cbc",
  family: "des",
  mode: "cbc",
  keyLength: 24,
  ivLength: 8,
  blockSize: 8,
});

export function getCiphers(): string[] {
  return [...SUITES.keys()].sort();
}

export function suiteNamed(name: unknown): Suite {
  validateString(name, "cipher");
  const found = SUITES.get((name as string).toLowerCase());
  if (!found) throw unsupported(`The cipher ${name}`);
  return found;
}

export function start(
  suite: Suite,
  direction: Direction,
  key: Buffer,
  iv: Buffer,
): Mode {
  const { family, mode } = suite;
  if (mode === "gcm" ? iv.length === 0 : iv.length !== suite.ivLength)
    throw failure(
      "ERR_CRYPTO_INVALID_IV",
      "Invalid initialization vector",
      TypeError,
    );
  if (key.length !== suite.keyLength)
    throw failure(
      "ERR_CRYPTO_INVALID_KEYLEN",
      "Invalid key length",
      RangeError,
    );
  if (mode === "gcm" || mode === "stream")
    return new Authenticated(family, direction, key, iv);
  if (mode === "wrap") return new Wrap(direction, key, iv);
  if (mode === "ctr") {
    const cipher = new native.Cipher(family, mode, key, iv);
    return { update: (data) => view(cipher.apply(data)), final: () => EMPTY };
  }
  const cipher = new native.Cipher(family, `${mode}-${direction}`, key, iv);
  return new Blocks(cipher, suite.blockSize, direction);
}

export function whole(mode: Mode, data: Buffer): Buffer {
  return Buffer.concat([mode.update(data), mode.final()]);
}

/** ECB and CBC. */
export class Blocks implements Mode {
  pads = true;
  #cipher: native.Cipher;
  #size: number;
  #decrypts: boolean;
  #pending = EMPTY;

  constructor(cipher: native.Cipher, size: number, direction: Direction) {
    this.#cipher = cipher;
    this.#size = size;
    this.#decrypts = direction === "decrypt";
  }

  update(data: Buffer): Buffer {
    const all = Buffer.concat([this.#pending, data]);
    const mayBePadding = this.#decrypts && this.pads ? this.#size : 0;
    const end = Math.max(
      0,
      all.length - (all.length % this.#size || mayBePadding),
    );
    this.#pending = Buffer.from(all.subarray(end));
    return view(this.#cipher.apply(all.subarray(0, end)));
  }

  final(): Buffer {
    const missing = this.#size - this.#pending.length;
    if (this.pads && !this.#decrypts)
      return this.update(Buffer.alloc(missing, missing));
    if (this.#pending.length !== (this.pads ? this.#size : 0))
      throw failure(
        "ERR_OSSL_WRONG_FINAL_BLOCK_LENGTH",
        "error:1C80006B:Provider routines::wrong final block length",
      );
    if (!this.pads) return EMPTY;
    const last = view(this.#cipher.apply(this.#pending));
    const count = last[this.#size - 1];
    const padding = last.subarray(-count);
    if (count === 0 || !native.equal(padding, Buffer.alloc(count, count)))
      throw failure(
        "ERR_OSSL_BAD_DECRYPT",
        "error:1C800064:Provider routines::bad decrypt",
      );
    return last.subarray(0, -count);
  }
}

/** GCM and ChaCha20-Poly1305. */
export class Authenticated implements Mode {
  /** A decryption needs it before `final`, and an encryption has it afterwards. */
  tag: Buffer | undefined;
  #isGcm: boolean;
  #decrypts: boolean;
  #cipher: native.Cipher;
  #authenticator: native.Authenticator;
  /** GCM's first block of the key stream. */
  #mask: Uint8Array = Buffer.alloc(TAG_BYTES);
  /** What does not yet fill a block of the authenticator. */
  #pending = EMPTY;
  #associatedBytes = 0;
  #textBytes = 0;

  constructor(
    family: Suite["family"],
    direction: Direction,
    key: Buffer,
    iv: Buffer,
  ) {
    this.#isGcm = family === "aes";
    this.#decrypts = direction === "decrypt";
    if (this.#isGcm) {
      const block = new native.Cipher(family, "ecb-encrypt", key, EMPTY);
      const hashKey = block.apply(Buffer.alloc(TAG_BYTES));
      const counter = firstCounter(hashKey, iv);
      this.#cipher = new native.Cipher(family, "ctr32", key, counter);
      this.#mask = this.#cipher.apply(this.#mask);
      this.#authenticator = new native.Authenticator("ghash", hashKey);
    } else {
      this.#cipher = new native.Cipher(family, "ctr", key, iv);
      const macKey = this.#cipher.apply(Buffer.alloc(64)).subarray(0, 32);
      this.#authenticator = new native.Authenticator("poly1305", macKey);
    }
  }

  /** Returns false if it is too late. */
  associate(data: Buffer): boolean {
    if (this.#textBytes > 0) return false;
    this.#associatedBytes += data.length;
    this.#absorb(data);
    return true;
  }

  update(data: Buffer): Buffer {
    if (data.length === 0) return EMPTY;
    if (this.#textBytes === 0) this.#endBlock();
    this.#textBytes += data.length;
    const result = view(this.#cipher.apply(data));
    this.#absorb(this.#decrypts ? data : result);
    return result;
  }

  final(): Buffer {
    this.#endBlock();
    const write = this.#isGcm ? bitLength : byteLength;
    const lengths = [this.#associatedBytes, this.#textBytes].map(write);
    this.#authenticator.update(Buffer.concat(lengths));
    const tag = this.#authenticator
      .digest()
      .map((byte, index) => byte ^ this.#mask[index]);
    if (!this.#decrypts) this.tag = view(tag);
    else if (
      !this.tag ||
      !native.equal(this.tag, tag.subarray(0, this.tag.length))
    )
      throw new Error("Unsupported state or unable to authenticate data");
    return EMPTY;
  }

  #absorb(data: Buffer): void {
    const all = Buffer.concat([this.#pending, data]);
    const end = all.length - (all.length % TAG_BYTES);
    this.#authenticator.update(all.subarray(0, end));
    this.#pending = Buffer.from(all.subarray(end));
  }

  #endBlock(): void {
    this.#authenticator.update(this.#pending);
    this.#pending = EMPTY;
  }
}

function firstCounter(hashKey: Uint8Array, iv: Buffer): Uint8Array {
  if (iv.length === 12) return Buffer.concat([iv, Buffer.of(0, 0, 0, 1)]);
  const state = new native.Authenticator("ghash", hashKey);
  state.update(iv);
  state.update(Buffer.concat([0, iv.length].map(bitLength)));
  return state.digest();
}

function bitLength(bytes: number): Buffer {
  return byteLength(8 * bytes).reverse();
}

function byteLength(bytes: number): Buffer {
  const field = Buffer.alloc(8);
  field.writeUIntLE(bytes, 0, 6);
  return field;
}

/** RFC 3394. Each `update` takes a whole key. */
class Wrap implements Mode {
  #cipher: native.Cipher;
  #decrypts: boolean;
  #iv: Buffer;

  constructor(direction: Direction, key: Buffer, iv: Buffer) {
    this.#cipher = new native.Cipher("aes", `ecb-${direction}`, key, EMPTY);
    this.#decrypts = direction === "decrypt";
    this.#iv = Buffer.from(iv);
  }

  update(data: Buffer): Buffer {
    const all = Buffer.concat(this.#decrypts ? [data] : [this.#iv, data]);
    const halves = all.length / 8 - 1;
    if (!Number.isInteger(halves) || halves < 2) throw unwrappable();
    const check = all.subarray(0, 8);
    const mix = (step: number): void =>
      void check.writeInt32BE(check.readInt32BE(4) ^ step, 4);
    for (let turn = 0; turn < 6 * halves; turn++) {
      const step = this.#decrypts ? 6 * halves - turn : turn + 1;
      const half = all.subarray(8 + 8 * ((step - 1) % halves)).subarray(0, 8);
      if (this.#decrypts) mix(step);
      const block = this.#cipher.apply(Buffer.concat([check, half]));
      check.set(block.subarray(0, 8));
      half.set(block.subarray(8));
      if (!this.#decrypts) mix(step);
    }
    if (!this.#decrypts) return all;
    if (!native.equal(check, this.#iv)) throw unwrappable();
    return all.subarray(8);
  }

  final(): Buffer {
    return EMPTY;
  }
}

function unwrappable(): Error {
  return new Error("Trying to add data in unsupported state");
}
