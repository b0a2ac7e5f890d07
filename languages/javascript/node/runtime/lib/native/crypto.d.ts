/** With a key, it is an HMAC. */
export class Hash {
  constructor(name: string, key: Uint8Array | undefined);
  update(bytes: Uint8Array): void;
  /** More can be added afterwards. */
  digest(): Uint8Array;
  copy(): Hash;
}

export class Cipher {
  constructor(
    family: "aes" | "chacha20" | "des",
    /** `ctr32` counts only in the last four bytes. ChaCha20 ignores it. */
    operation: `${"cbc" | "ecb"}-${"decrypt" | "encrypt"}` | "ctr" | "ctr32",
    key: Uint8Array,
    iv: Uint8Array,
  );
  /** ECB and CBC take whole blocks. */
  apply(bytes: Uint8Array): Uint8Array;
}

export class Authenticator {
  constructor(name: "ghash" | "poly1305", key: Uint8Array);
  /** Fills the last block with zeros. */
  update(bytes: Uint8Array): void;
  digest(): Uint8Array;
}

/** A method returns `undefined` for an invalid key. Points are returned uncompressed. */
export class Curve {
  constructor(name: string);
  publicKey(secret: Uint8Array): Uint8Array | undefined;
  decompress(point: Uint8Array): Uint8Array | undefined;
  agree(secret: Uint8Array, point: Uint8Array): Uint8Array | undefined;
  /** Ed25519 takes the message, and the others its digest. A signature is two numbers of the key's size. */
  sign(secret: Uint8Array, input: Uint8Array): Uint8Array | undefined;
  verify(
    point: Uint8Array,
    input: Uint8Array,
    signature: Uint8Array,
  ): boolean | undefined;
}

/** The numbers of a key are in the order of PKCS #1. A public key has two. */
export class Rsa {
  constructor(numbers: Uint8Array[]);
  static generate(bits: number, exponent: number): Uint8Array[] | undefined;
  /** Returns `undefined` unless the input is less than the modulus. */
  applyPublic(input: Uint8Array): Uint8Array | undefined;
  applyPrivate(input: Uint8Array): Uint8Array | undefined;
}

export function randomize(bytes: Uint8Array): void;
/** Takes the same time wherever the two differ. */
export function equal(left: Uint8Array, right: Uint8Array): boolean;
export function pbkdf2(
  hash: string,
  password: Uint8Array,
  salt: Uint8Array,
  rounds: number,
  length: number,
): Uint8Array;
/** Returns `undefined` for invalid parameters. */
export function scrypt(
  password: Uint8Array,
  salt: Uint8Array,
  logN: number,
  r: number,
  p: number,
  length: number,
): Uint8Array | undefined;
