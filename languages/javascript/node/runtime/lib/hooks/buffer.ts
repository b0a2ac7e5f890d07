// The functions that `edits/bytes.mjs` makes `buffer` call. They also replace the packages base64-js and ieee754.

import * as native from "../native/bytes.js";

type Search = (
  bytes: Uint8Array,
  part: Uint8Array,
  offset: number,
  encoding: unknown,
  isForward: boolean,
) => number;

const ENCODINGS = "ascii base64 base64url hex latin1 ucs2 utf8".split(" ");
const FLOAT_BYTES = 4;

export function fromByteArray(bytes: Uint8Array): string {
  return (bytes as Uint8Array & { toBase64(): string }).toBase64();
}

export function read(
  bytes: Uint8Array,
  offset: number,
  isLittleEndian: boolean,
  _mantissaBits: number,
  size: number,
): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return size === FLOAT_BYTES
    ? view.getFloat32(offset, isLittleEndian)
    : view.getFloat64(offset, isLittleEndian);
}

export function write(
  bytes: Uint8Array,
  value: number,
  offset: number,
  isLittleEndian: boolean,
  _mantissaBits: number,
  size: number,
): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  if (size === FLOAT_BYTES) view.setFloat32(offset, value, isLittleEndian);
  else view.setFloat64(offset, value, isLittleEndian);
}

/** Encodes the whole characters that fit into a size. */
export function fromUtf16(text: string, size: number): Uint8Array {
  return native.from_utf16(text).subarray(0, size & ~1);
}

/** Copies as much as fits, and returns the count. */
export function blit(
  source: Uint8Array,
  target: Uint8Array,
  offset: number,
  length: number,
): number {
  const count = Math.min(length, source.length, target.length - offset);
  target.set(
    count < source.length ? source.subarray(0, count) : source,
    offset,
  );
  return count;
}

export function searchingNatively(search: Search): Search {
  return (bytes, part, offset, encoding, isForward) =>
    isForward && !(encoding && /^(ucs-?2|utf-?16le)$/i.test(String(encoding)))
      ? (native.find(bytes, part, Math.trunc(offset)) ?? -1)
      : search(bytes, part, offset, encoding, isForward);
}

/** Adds methods such as `utf8Slice`, which parsers of uploads use. */
export function addSlices(
  prototype: Record<string, unknown>,
  decode: (encoding: string, start?: number, end?: number) => string,
): void {
  for (const encoding of ENCODINGS)
    prototype[`${encoding}Slice`] = function (start?: number, end?: number) {
      return decode.call(this, encoding, start, end);
    };
}
