// Memory and resources of the bindings that componentize-js generates.

import { poll } from "wasi:io/poll@0.2.10";
import { exactDecoder } from "./bytes.js";

const dispose: symbol = Reflect.get(Symbol, "dispose");

/** Evaluates an expression in the bindings' realm. Call it in top-level code, so that a mismatch fails the build. */
export function internal<T>(expression: string): T {
  try {
    return poll.constructor(`return ${expression}`)();
  } catch (error) {
    throw new Error(`Dhow's adapter needs componentize-js 0.23: ${error}`);
  }
}

type Allocate = (
  old: number,
  oldSize: number,
  alignment: number,
  size: number,
) => number;

export const allocate = internal<Allocate>("$realloc");
const free = internal<(address: number) => void>("$dealloc");

// The bindings copy each string and list argument and keep the copy until the request ends, so a long response would
// grow the instance by every byte that it sends.
const copies = new Set<number>();
internal<(a: Allocate, f: typeof free) => void>(
  "(a, f) => { $realloc = a; $dealloc = f; }",
)(
  (old, oldSize, alignment, size) => {
    const copy = allocate(old, oldSize, alignment, size);
    copies.delete(old);
    copies.add(copy);
    return copy;
  },
  (address) => {
    copies.delete(address);
    free(address);
  },
);

// They also drop a string's leading U+FEFF.
internal<TextDecoder>("TEXT_DECODER_UTF8").decode =
  exactDecoder.decode.bind(exactDecoder);

/** Frees the arguments of all calls to the node so far. */
export function freeArguments(): void {
  copies.forEach(free);
  copies.clear();
}

/** Forgets the copies of the previous request, which the engine has freed. */
export function forgetArguments(): void {
  if (copies.size > 0) copies.clear();
}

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
