// Conversions between text and bytes.

export type Bytes = Uint8Array<ArrayBuffer>;

export const encoder = new TextEncoder();
export const decoder = new TextDecoder();
/** Keeps a leading U+FEFF. */
export const exactDecoder = new TextDecoder("utf-8", { ignoreBOM: true });

export function view(source: ArrayBuffer | ArrayBufferView): Bytes {
  return ArrayBuffer.isView(source)
    ? new Uint8Array(
        source.buffer as ArrayBuffer,
        source.byteOffset,
        source.byteLength,
      )
    : new Uint8Array(source);
}

/** The engine stores fewer bytes than this inside their object, which the garbage collector moves. */
const MOVABLE_BYTES_MAX = 128;

/** Copies bytes for a function of the engine that keeps their address while it allocates. */
export function immovableCopy(source: ArrayBuffer | ArrayBufferView): Bytes {
  const { byteLength } = source;
  const buffer = new ArrayBuffer(Math.max(byteLength, MOVABLE_BYTES_MAX));
  const copy = new Uint8Array(buffer, 0, byteLength);
  copy.set(view(source));
  return copy;
}

export function concat(chunks: Uint8Array[]): Bytes {
  const all = new Uint8Array(
    chunks.reduce((sum, chunk) => sum + chunk.length, 0),
  );
  let offset = 0;
  for (const chunk of chunks) {
    all.set(chunk, offset);
    offset += chunk.length;
  }
  return all;
}

/** Header values have one character for each byte. */
export function toLatin1(text: string): Uint8Array {
  const bytes = encoder.encode(text);
  return bytes.length === text.length
    ? bytes
    : Uint8Array.from(text, (character) => character.charCodeAt(0));
}

export function fromLatin1(bytes: Uint8Array): string {
  const text = decoder.decode(bytes);
  const isAscii = text.length === bytes.length && !text.includes("\ufffd");
  return isAscii
    ? text
    : Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
}
