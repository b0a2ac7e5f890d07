// The conversions and errors that all parts of `crypto` share.

import { Buffer } from "node:buffer";
import { ERR_INVALID_ARG_TYPE } from "__wasm_rquickjs_builtin/internal/errors";
import { validateFunction } from "__wasm_rquickjs_builtin/internal/validators";

export type Callback<T> = (error: Error | null, result?: T) => void;

export const EMPTY: Buffer = Buffer.alloc(0);

export function failure(
  code: string,
  message: string,
  kind: ErrorConstructor = Error,
): Error {
  return Object.assign(new kind(message), { code });
}

export function isBinary(
  value: unknown,
): value is ArrayBufferView | ArrayBufferLike {
  return (
    ArrayBuffer.isView(value) ||
    /^\[object (Shared)?ArrayBuffer]$/.test(
      Object.prototype.toString.call(value),
    )
  );
}

/** The result shares the memory of a binary value. Copy it if it must outlast the call. */
export function view(value: unknown, name = "buffer"): Buffer {
  if (Buffer.isBuffer(value)) return value;
  if (ArrayBuffer.isView(value))
    return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  if (isBinary(value)) return Buffer.from(value as ArrayBuffer);
  throw new ERR_INVALID_ARG_TYPE(
    name,
    ["ArrayBuffer", "Buffer", "TypedArray", "DataView"],
    value,
  );
}

/** As `view`, but also takes text. */
export function bytes(
  value: unknown,
  name: string,
  encoding?: unknown,
): Buffer {
  if (typeof value === "string")
    return Buffer.from(value, isEncoding(encoding) ? encoding : "utf8");
  if (isBinary(value)) return view(value);
  throw new ERR_INVALID_ARG_TYPE(
    name,
    ["string", "ArrayBuffer", "Buffer", "TypedArray", "DataView"],
    value,
  );
}

/** Reads the argument of an `update`. */
export function chunk(data: unknown, encoding?: unknown): Buffer {
  if (typeof data !== "string" && !ArrayBuffer.isView(data))
    throw new ERR_INVALID_ARG_TYPE(
      "data",
      ["string", "Buffer", "TypedArray", "DataView"],
      data,
    );
  if (typeof data === "string" && encoding === "hex" && data.length % 2)
    throw failure(
      "ERR_INVALID_ARG_VALUE",
      `The argument 'encoding' is invalid for data of length ${data.length}. Received 'hex'`,
      TypeError,
    );
  return bytes(data, "data", encoding);
}

export function encode(
  result: Uint8Array,
  encoding?: unknown,
): Buffer | string {
  return isEncoding(encoding) ? view(result).toString(encoding) : view(result);
}

/** Returns a copy that has its memory to itself. */
export function arrayBuffer(source: Uint8Array): ArrayBuffer {
  return new Uint8Array(source).buffer;
}

/** Adds or removes leading zeros. */
export function fixed(number: Uint8Array, size: number): Buffer {
  const significant = trimmed(number);
  const zeros = Buffer.alloc(Math.max(0, size - significant.length));
  return Buffer.concat([zeros, significant]);
}

export function trimmed(number: Uint8Array): Buffer {
  const start = number.findIndex((byte) => byte !== 0);
  return start < 0 ? EMPTY : view(number).subarray(start);
}

export function xor(left: Uint8Array, right: Uint8Array): Buffer {
  return view(Uint8Array.from(left, (byte, index) => byte ^ right[index]));
}

/** Works at once, so that later changes of the arguments have no effect, and calls back in a later turn. */
export function deliver<T>(callback: unknown, work: () => T): void {
  validateFunction(callback, "callback");
  const report = callback as Callback<T>;
  try {
    setImmediate(report, null, work());
  } catch (error) {
    setImmediate(report, error as Error);
  }
}

/** Node.js's classes also work without `new`. */
export function callable<T extends new (...args: never[]) => object>(
  type: T,
): T {
  return new Proxy(type, {
    apply: (_, __, args) => Reflect.construct(type, args),
  });
}

function isEncoding(name: unknown): name is BufferEncoding {
  return typeof name === "string" && Buffer.isEncoding(name);
}
