// Upstream's `fs`, with the functions in `lib/fs`.

import type { PathLike, WriteStream } from "node:fs";
import fs from "__wasm_rquickjs_builtin/upstream/fs";
import { cp, cpSync } from "../fs/copy.js";
import { complete, type Entry, flat, type Options } from "../fs/listing.js";
import { StatWatcher, unwatchFile, watchFile } from "../fs/polling.js";

export * from "__wasm_rquickjs_builtin/upstream/fs";

type Callback = (error: unknown, entries?: Entry[]) => void;

const list = fs.readdir;
const listSync = fs.readdirSync;

function readdirSync(path: PathLike, options?: Options): Entry[] {
  return complete(path, listSync(path, flat(options)), options);
}

function readdir(
  path: PathLike,
  options: Options | Callback,
  callback?: Callback,
): void {
  if (typeof options === "function" || typeof callback !== "function") {
    list(path, options, callback);
    return;
  }
  list(path, flat(options), (error: unknown, first: Entry[]) => {
    if (error) return callback(error);
    let entries: Entry[];
    try {
      entries = complete(path, first, options);
    } catch (failure) {
      return callback(failure);
    }
    callback(null, entries);
  });
}

fs.WriteStream.prototype.destroySoon = function (this: WriteStream): void {
  this.end();
};

const { F_OK, R_OK, W_OK, X_OK } = fs.constants;

export default Object.assign(fs, {
  F_OK,
  R_OK,
  W_OK,
  X_OK,
  StatWatcher,
  cp,
  cpSync,
  readdir,
  readdirSync,
  unwatchFile,
  watchFile,
});
