// The options `recursive` and `encoding` of `readdir`.

import type * as fs from "node:fs";
import { join } from "node:path";
import { builtin } from "../builtin.js";
import native, { text } from "../files.js";

type Encoding = BufferEncoding | "buffer";

export type Entry = Buffer | fs.Dirent | string;
export type Options =
  | { encoding?: Encoding; recursive?: boolean; withFileTypes?: boolean }
  | Encoding
  | null
  | undefined;

/** Returns the options with which upstream checks the arguments, and lists one directory. */
export function flat(options: Options): Options {
  if (typeof options === "string") options = { encoding: options };
  if (typeof options !== "object" || !options) return options;
  const { encoding, withFileTypes } = options;
  const isValid = encoding === "buffer" || Buffer.isEncoding(encoding ?? "");
  return { encoding: isValid ? undefined : encoding, withFileTypes };
}

/** Adds the entries below those of one directory, level by level, and encodes all names. */
export function complete(
  path: fs.PathLike,
  entries: Entry[],
  options: Options,
  { typesFollowLinks = true } = {},
): Entry[] {
  const { encoding, recursive } =
    typeof options === "string"
      ? { encoding: options, recursive: false }
      : (options ?? {});
  const root = text(path);
  // The loop also visits the entries that it adds.
  if (recursive)
    for (const entry of entries as (fs.Dirent | string)[])
      for (const child of below(root, entry, typesFollowLinks))
        entries.push(child);
  if (!encoding || encoding === "utf8") return entries;
  return entries.map((entry) =>
    typeof entry === "string"
      ? encode(entry, encoding)
      : Object.assign(entry, {
          name: encode((entry as fs.Dirent).name, encoding),
        }),
  );
}

function below(
  root: string,
  entry: fs.Dirent | string,
  typesFollowLinks: boolean,
): Entry[] {
  const { readdirSync } = builtin<typeof fs>("node:fs");
  if (typeof entry === "string") {
    const path = `${root}/${entry}`;
    return isDirectory(path)
      ? readdirSync(path).map((name) => `${entry}/${name}`)
      : [];
  }
  if (entry.isFile()) return [];
  const path = join(text(entry.parentPath), entry.name);
  const enters = entry.isDirectory() || (typesFollowLinks && isDirectory(path));
  return enters ? readdirSync(path, { withFileTypes: true }) : [];
}

function isDirectory(path: string): boolean {
  return native.fs_stat(path).stat?.isDirectory === true;
}

function encode(name: string, encoding: Encoding): Buffer | string {
  const bytes = Buffer.from(name);
  return encoding === "buffer" ? bytes : bytes.toString(encoding);
}
