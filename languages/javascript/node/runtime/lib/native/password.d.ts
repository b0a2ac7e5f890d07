export type Argon2Input = Record<
  "password" | "salt" | "secret" | "data",
  Uint8Array
> &
  Record<"type" | "version" | "m" | "t" | "p" | "hashLength", number>;

/** Takes a key of 1 to 72 bytes and a salt of 16, and returns 24 bytes. */
export function bcrypt(
  key: Uint8Array,
  salt: Uint8Array,
  cost: number,
): Uint8Array;
export function argon2(input: Argon2Input): Uint8Array;
