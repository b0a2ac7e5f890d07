// Converts the values of SQLite.

import { view } from "./bytes.js";

export type Value = { tag: string; val?: unknown };

export function encode(val: unknown): Value {
  if (val === null) return { tag: "null" };
  if (typeof val === "string") return { tag: "text", val };
  if (typeof val === "number")
    return Number.isSafeInteger(val)
      ? { tag: "integer", val: BigInt(val) }
      : { tag: "real", val };
  if (typeof val === "bigint" && BigInt.asIntN(64, val) === val)
    return { tag: "integer", val };
  if (ArrayBuffer.isView(val)) return { tag: "blob", val: view(val) };
  throw new TypeError(
    "SQLite takes only null, strings, numbers, bigints of 64 bits and bytes",
  );
}

/** An integer stays a bigint only if a number would lose digits. */
export function decode({ tag, val }: Value): unknown {
  if (tag === "blob") return new Uint8Array(val as Uint8Array);
  return tag === "integer" && Number.isSafeInteger(Number(val))
    ? Number(val)
    : (val ?? null);
}
