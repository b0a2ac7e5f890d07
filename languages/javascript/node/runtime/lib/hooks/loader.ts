// The functions that `edits` make `require` call. Upstream's private functions come as arguments.

import type * as fs from "node:fs";
import { dirname } from "node:path";
import { builtin } from "../builtin.js";

type Module = NodeJS.Module & { _compile(source: string, file: string): void };
type Cache = Record<string, Module | undefined>;
type Resolve = (
  id: string,
  parent?: Module,
  isMain?: boolean,
  options?: object,
) => string;

type ModuleClass = {
  prototype: { load?: (this: Module, file: string) => void };
  _extensions: Record<string, (module: Module, file: string) => void>;
  _nodeModulePaths(folder: string): string[];
  _resolveFilename: Resolve;
};

/** A file that is already loaded needs no look at the disk, here and in `canonical`. */
export function isEntry(
  cache: Cache,
  check: (file: string) => boolean,
  file: string,
): boolean {
  return !cache[file] && check(file);
}

export function canonical(
  cache: Cache,
  find: (file: string, isMain: boolean) => string,
  file: string,
  isMain: boolean,
): string {
  return cache[file] ? file : find(file, isMain);
}

/** Only a source with a dynamic import needs upstream's scan. */
export function prepare(
  scan: (...args: unknown[]) => { source: string },
  source: string,
  ...rest: unknown[]
): { source: string } {
  const hasImport = source.includes("import(") || source.includes("import (");
  return hasImport ? scan(source, ...rest) : { source };
}

/** Asks a `_resolveFilename` that the program has installed. */
export function redirect(
  type: ModuleClass,
  original: Resolve,
  id: string,
  parent: Module,
  isMain: boolean,
): string {
  return type._resolveFilename === original
    ? id
    : type._resolveFilename(id, parent, isMain);
}

/** Lets `require.resolve` honor such a function too. */
export function resolve(
  type: ModuleClass,
  parent: Module | undefined,
  search: (...args: unknown[]) => string,
  id: string,
  options?: object,
  ...rest: unknown[]
): string {
  return parent?.filename
    ? type._resolveFilename(id, parent, false, options)
    : search(id, options, ...rest);
}

/** A program may change `module.paths` at any time. */
export function lookupPaths(
  id: string,
  parent: Module | undefined,
  globalPaths: string[],
): string[] | null | undefined {
  return id[0] === "." ? null : parent?.paths?.concat(globalPaths);
}

/** `createRequire` also takes a folder. */
export function asFile(path: string): string {
  return path.endsWith("/") ? `${path}noop.js` : path;
}

export function loadScript(
  module: Module,
  file: string,
  scopeOf: (file: string) => { packageType?: string } | undefined,
  requireEsm: (module: Module, file: string) => unknown,
): void {
  const isEsm =
    file.endsWith(".mjs") ||
    (file.endsWith(".js") && scopeOf(file)?.packageType === "module");
  if (isEsm) module.exports = requireEsm(module, file);
  else module._compile(read(file), file);
}

export function loadJson(module: Module, file: string): void {
  module.exports = JSON.parse(read(file));
}

export function addLoad(
  type: ModuleClass,
  extensionOf: (file: string) => string,
): void {
  type.prototype.load = function (file) {
    this.filename = file;
    this.paths = type._nodeModulePaths(dirname(file));
    type._extensions[extensionOf(file)](this, file);
    this.loaded = true;
  };
}

/** Hands an entry that is an ES module back to `process/entry.ts`, which imports it. */
export function divertEntry(
  module: Module,
  file: string,
  urlOf: (file: string) => string,
): void {
  if (module.id === ".") throw { esmEntry: urlOf(file) };
}

function read(file: string): string {
  return builtin<typeof fs>("node:fs").readFileSync(file, "utf8");
}
