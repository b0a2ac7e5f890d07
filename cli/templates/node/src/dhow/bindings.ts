// Memory and resources of the bindings that componentize-js generates.

import { poll } from "wasi:io/poll@0.2.10";

const dispose: symbol = Reflect.get(Symbol, "dispose");

// The bindings copy each string and list argument and never free the copy, so an instance would grow by every byte
// that it sends. They also drop a string's leading U+FEFF. This code runs in their realm, and corrects both.
const CORRECTIONS = `
  const copies = new Set(), allocate = $realloc, free = $dealloc;
  $realloc = (old, oldSize, alignment, size) => {
    const copy = allocate(old, oldSize, alignment, size);
    copies.delete(old);
    copies.add(copy);
    return copy;
  };
  $dealloc = (pointer) => {
    copies.delete(pointer);
    free(pointer);
  };
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
  TEXT_DECODER_UTF8.decode = decoder.decode.bind(decoder);
  return () => {
    copies.forEach(free);
    copies.clear();
  };`;

/** Frees the arguments of all calls to the node so far. */
export const freeArguments: () => void = (() => {
  try {
    return poll.constructor(CORRECTIONS)();
  } catch (error) {
    throw new Error(`Dhow's adapter needs componentize-js 0.23: ${error}`);
  }
})();

/** Releases a resource of the node. Its children must be released first. */
export function drop(resource: object | undefined): void {
  (resource as Record<symbol, () => void> | undefined)?.[dispose]();
}

/** Returns the WIT value of a failed call, and throws any other error. */
export function payloadOf<T>(error: unknown): { tag: string; val: T } {
  const { payload } = error as { payload?: { tag: string; val: T } };
  if (!payload) throw error;
  return payload;
}
