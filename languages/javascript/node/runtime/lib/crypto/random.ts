// Random bytes and numbers, which all come from the host.

import { Buffer } from "node:buffer";
import { ERR_OUT_OF_RANGE } from "__wasm_rquickjs_builtin/internal/errors";
import {
  validateFunction,
  validateInteger,
  validateNumber,
} from "__wasm_rquickjs_builtin/internal/validators";
import { randomize } from "../native/crypto.js";
import { deliver, view } from "./arguments.js";

const SIZE_MAX = 2 ** 31 - 1;
/** Web Crypto's limit for one call. */
const VALUES_BYTES_MAX = 65_536;
const INTEGER_BYTES = 6;
const INTEGERS = 2 ** (8 * INTEGER_BYTES);

export function random(size: number): Buffer {
  const result = Buffer.alloc(size);
  randomize(result);
  return result;
}

export function randomBytes(
  size: number,
  callback?: unknown,
): Buffer | undefined {
  const result = random(count(size, "size", 1, SIZE_MAX));
  if (callback === undefined) return result;
  deliver(callback, () => result);
}

export function randomFillSync<T>(target: T, offset = 0, size?: number): T {
  const all = view(target, "buf");
  const unit = (target as Uint8Array).BYTES_PER_ELEMENT ?? 1;
  const start = count(offset, "offset", unit, all.length);
  const rest = all.length - start;
  const length = size === undefined ? rest : count(size, "size", unit, rest);
  randomize(all.subarray(start, start + length));
  return target;
}

export function randomFill(target: unknown, ...rest: unknown[]): void {
  const last = rest.findIndex((it) => typeof it === "function");
  const callback = rest[last];
  view(target, "buf");
  validateFunction(callback, "callback");
  randomFillSync(target, ...(rest.slice(0, last) as number[]));
  deliver(callback, () => target);
}

export function randomInt(...args: unknown[]): number | undefined {
  const hasMin = args[1] !== undefined && typeof args[1] !== "function";
  const [min, max, callback] = (hasMin ? args : [0, ...args]) as number[];
  validateInteger(min, "min");
  validateInteger(max, "max");
  const range = max - min;
  if (range <= 0)
    throw new ERR_OUT_OF_RANGE(
      "max",
      `greater than the value of "min" (${min})`,
      max,
    );
  if (range >= INTEGERS)
    throw new ERR_OUT_OF_RANGE(
      hasMin ? "max - min" : "max",
      `<= ${INTEGERS - 1}`,
      range,
    );
  // The draws above the last multiple of the range would favor small results.
  let drawn: number;
  do drawn = random(INTEGER_BYTES).readUIntBE(0, INTEGER_BYTES);
  while (drawn >= INTEGERS - (INTEGERS % range));
  const result = min + (drawn % range);
  if (callback === undefined) return result;
  validateFunction(callback, "callback");
  process.nextTick(callback as unknown as () => void, undefined, result);
}

export function randomUUID(): string {
  const id = random(16);
  id[6] = (id[6] & 0x0f) | 0x40;
  id[8] = (id[8] & 0x3f) | 0x80;
  const hex = id.toString("hex");
  return `${hex.slice(0, 8)}-${hex.slice(8, 12)}-${hex.slice(12, 16)}-${hex.slice(16, 20)}-${hex.slice(20)}`;
}

export function getRandomValues<T>(array: T): T {
  const kind = ArrayBuffer.isView(array)
    ? Object.prototype.toString.call(array)
    : "";
  if (!/int\d/i.test(kind))
    throw new DOMException(
      "The data argument must be an integer-type TypedArray",
      "TypeMismatchError",
    );
  if (view(array).length > VALUES_BYTES_MAX)
    throw new DOMException(
      "The requested length exceeds 65,536 bytes",
      "QuotaExceededError",
    );
  return randomFillSync(array);
}

/** Converts a number of elements to bytes. */
function count(value: number, name: string, unit: number, max: number): number {
  validateNumber(value, name);
  if (value >= 0 && value * unit <= max) return Math.floor(value * unit);
  throw new ERR_OUT_OF_RANGE(name, `>= 0 && <= ${max}`, value * unit);
}
