/** The value of each `AsyncLocalStorage`. It is never changed, but replaced. Promise jobs inherit it. */
export type Context = ReadonlyMap<object, unknown> | undefined;

export function getContext(): Context;
export function setContext(context: Context): void;
/** Runs promise jobs until none is left, or one throws. */
export function runJobs(): void;
export function setLimits(
  stackBytes: number,
  firstCollectionBytes: number,
): void;
/** Returns the size of the program's memory in bytes. */
export function memorySize(): number;
/** Returns the monotonic time in milliseconds. */
export function now(): number;
export function exit(code: number): never;
/** Blocks until all is written. A string must be well formed. */
export function write(fd: number, data: string | Uint8Array): void;
/** Returns `undefined` at the end of the input. */
export function readStdin(
  max: number,
  blocking: boolean,
): Uint8Array | undefined;
export function watchStdin(handle: number, on: boolean): void;
/** From the first call on, a container that is asked to stop gets its grace period. */
export function watchStopNotice(handle: number, on: boolean): void;
