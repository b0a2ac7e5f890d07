import type { Progress } from "./zlib.js";

export class Brotli {
  constructor(encodes: boolean);
  set(parameter: number, value: number): boolean;
  /** The status is negative for an error, and 1 if a decoder needs more input. */
  process(flush: number, input: Uint8Array, output: Uint8Array): Progress;
}
