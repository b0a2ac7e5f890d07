// The addon of the package bcrypt, and the inner function of bcryptjs.

import { timingSafeEqual } from "node:crypto";
import { bcrypt } from "../native/password.js";
import { type Callback, enqueue, report } from "./queue.js";

const KEY_BYTES_MAX = 72;
const SALT = /^\$2([ab]?)\$(0[4-9]|[12]\d|3[01])\$([./A-Za-z0-9]{22})/;
const LETTERS =
  "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const [OWN_DIGITS, BASE64_DIGITS] = [`./${LETTERS}`, `${LETTERS}+/`];

type Password = string | Buffer;
type Crypt = (
  key: number[],
  salt: number[],
  cost: number,
  done?: Callback<Uint8Array>,
  progress?: (part: number) => void,
) => unknown;

export default {
  gen_salt_sync: salt,
  encrypt_sync: encrypt,
  compare_sync: compare,
  gen_salt: (
    minor: string,
    cost: number,
    seed: Buffer,
    done: Callback<string>,
  ) => report(Promise.resolve(salt(minor, cost, seed)), done),
  encrypt: (password: Password, salt: string, done: Callback<string>) =>
    report(
      enqueue(() => encrypt(password, salt)),
      done,
    ),
  compare: (password: Password, hash: string, done: Callback<boolean>) =>
    report(
      enqueue(() => compare(password, hash)),
      done,
    ),
  get_rounds(hash: string): number {
    const cost = Number(/^\$.[^$]?\$(\d+)/.exec(hash)?.[1]);
    if (!cost) throw new Error("invalid hash provided");
    return cost;
  },
};

/** Leaves invalid arguments to the original, which has the errors for them. */
export function accelerate(original: Crypt): Crypt {
  return (key, salt, cost, done, progress) => {
    if (!(cost >= 4 && cost <= 31) || salt.length !== 16 || key.length === 0)
      return original(key, salt, cost, done, progress);
    const run = (): Uint8Array => {
      progress?.(0);
      const hash = bcrypt(
        Uint8Array.from(key.slice(0, KEY_BYTES_MAX)),
        Uint8Array.from(salt),
        cost,
      );
      progress?.(1);
      return hash;
    };
    return done ? report(enqueue(run), done, null) : run();
  };
}

function salt(minor: string, cost: number, seed: Buffer): string {
  return `$2${minor}$${`${Math.min(Math.max(cost & 0xff, 4), 31)}`.padStart(2, "0")}$${encode(seed)}`;
}

function encrypt(password: Password, setting: string): string {
  const [, minor, cost, digits] = SALT.exec(setting) ?? [];
  if (!digits)
    throw new Error(
      "Invalid salt. Salt must be in the form of: $Vers$log2(NumRounds)$saltvalue",
    );
  const seed = Buffer.from(
    translate(digits, OWN_DIGITS, BASE64_DIGITS),
    "base64",
  );
  const key = Buffer.concat([Buffer.from(password), Buffer.of(0)]);
  // The versions before 2b keep the length in one byte, and the first has no final zero.
  const length =
    minor === "b" ? key.length : (key.length - (minor ? 0 : 1)) % 256 || 1;
  const hash = bcrypt(
    key.subarray(0, Math.min(length, KEY_BYTES_MAX)),
    seed,
    Number(cost),
  );
  return salt(minor, Number(cost), seed) + encode(hash.subarray(0, 23));
}

function compare(password: Password, hash: string): boolean {
  if (!SALT.test(hash)) return false;
  const [found, expected] = [encrypt(password, hash), hash].map((it) =>
    Buffer.from(it),
  );
  return found.length === expected.length && timingSafeEqual(found, expected);
}

function encode(bytes: Uint8Array): string {
  return translate(
    Buffer.from(bytes).toString("base64").replaceAll("=", ""),
    BASE64_DIGITS,
    OWN_DIGITS,
  );
}

function translate(text: string, from: string, to: string): string {
  return text.replace(/./g, (digit) => to[from.indexOf(digit)]);
}
