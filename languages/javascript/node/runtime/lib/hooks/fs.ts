// The functions that `edits/files.mjs` makes `fs` and `fs/promises` call.

import type * as fs from "node:fs";
import type { FileHandle } from "node:fs/promises";
import type * as readline from "node:readline";
import { builtin } from "../builtin.js";
import { complete, type Entry, flat, type Options } from "../fs/listing.js";

export { unsupported } from "../unsupported.js";

/** Lets other events run. */
export function turn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

export function setDefaultEncoding(options: {
  encoding?: string;
  defaultEncoding?: string;
}): void {
  options.defaultEncoding = options.encoding ?? options.defaultEncoding;
}

export function copyInto(
  target: ArrayBufferView,
  source: Uint8Array,
  offset: number,
): void {
  new Uint8Array(target.buffer, target.byteOffset, target.byteLength).set(
    source,
    offset,
  );
}

export function appendFile(
  file: fs.PathLike | FileHandle,
  data: string | Uint8Array,
  options?: fs.WriteFileOptions,
): void {
  const target = (file as FileHandle | undefined)?.fd ?? (file as fs.PathLike);
  builtin<typeof fs>("node:fs").appendFileSync(target, data, options);
}

/** Unlike the other forms, Node's promise does not enter a linked directory if it returns types. */
export function readdir(path: fs.PathLike, options: Options): Entry[] {
  const entries = builtin<typeof fs>("node:fs").readdirSync(
    path,
    flat(options) as null,
  );
  return complete(path, entries, options, { typesFollowLinks: false });
}

export function readLines(
  this: FileHandle,
  options?: object,
): readline.Interface {
  return builtin<typeof readline>("node:readline").createInterface({
    input: this.createReadStream(options),
    crlfDelay: Number.POSITIVE_INFINITY,
  });
}
