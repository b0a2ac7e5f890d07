// The functions that `edits/refusals.mjs` makes `util` export or call.

import type * as crypto from "node:crypto";
import { builtin, own } from "../builtin.js";
import { isCryptoKey } from "../crypto/brands.js";
import type * as errno from "../deno/errno.js";
import { refused } from "../unsupported.js";

type Compare = (
  a: unknown,
  b: unknown,
  isStrict: boolean,
  memo: unknown,
) => boolean;

export const MIMEType = refused("util.MIMEType");
export const getSystemErrorMap = refused("util.getSystemErrorMap");

export function getSystemErrorName(number: number): string | undefined {
  return own<typeof errno>("deno/errno").getSystemErrorName(number);
}

/** Extends a deep comparison to instances of `CryptoKey`, which have no visible properties. */
export function comparingKeys(compare: Compare): Compare {
  return (a, b, isStrict, memo) =>
    compare(visible(a), visible(b), isStrict, memo);
}

function visible(value: unknown): unknown {
  if (!isCryptoKey(value)) return value;
  const key = value as crypto.webcrypto.CryptoKey;
  const material = builtin<typeof crypto>("node:crypto").KeyObject.from(key);
  return [material, key.algorithm, key.extractable, key.usages];
}
