// Replaces the native addons of a few packages, and refuses all others.
//
// A package keeps its own JavaScript, so its checks and defaults are those of the installed version.

import { own } from "../builtin.js";
import { unsupported } from "../unsupported.js";
import type * as bcrypt from "./bcrypt.js";

/** Each has a module in this folder. */
const REPLACED = ["argon2", "bcrypt", "better-sqlite3"];
/** The packages by which others find their addon. */
const FINDERS = [
  "bindings",
  "node-gyp-build",
  "node-pre-gyp",
  "@mapbox/node-pre-gyp",
];

/** Presents a substitute as an entry of upstream's table of mocked modules, which `require` asks first. */
export function asMock(
  request: string,
  file: string | undefined,
  findMock: (request: string) => unknown,
): unknown {
  const addon = substitute(request, file);
  if (!addon) return findMock(request);
  return { cache: true, _cachedCjsReady: true, _cachedCjsResult: addon };
}

/** Returns what a file gets for `require(request)`, if that is its way to an addon. */
function substitute(request: string, file: string | undefined): unknown {
  const isFinder = FINDERS.includes(request);
  const name =
    (isFinder || request.endsWith(".node")) && file && packageOf(file);
  if (!name) return undefined;
  const isReplaced = REPLACED.includes(name);
  const load = (): unknown => {
    if (!isReplaced) throw addonError(file);
    return own(`packages/${name}`).default;
  };
  if (isFinder)
    return Object.assign(load, { find: () => load() && `${name}.node` });
  return isReplaced ? load() : undefined;
}

export function addonError(file: string): Error {
  const name = packageOf(file);
  const what = name
    ? `The native addon of the package \`${name}\``
    : `The native addon ${file}`;
  return Object.assign(
    unsupported(what, "use a package that is written in JavaScript"),
    { code: "ERR_DLOPEN_FAILED" },
  );
}

export function adaptSource(file: string, source: string): string {
  // Without `WebAssembly`, undici must fail when it connects, and not end a program that only loads it, as cheerio does.
  if (file.includes("/undici/"))
    return source.replace(
      "llhttpPromise.catch()",
      "llhttpPromise.catch(() => {})",
    );
  // bcryptjs has no addon, but the interpreter would take seconds for each hash.
  if (!file.includes("/node_modules/bcryptjs/")) return source;
  return source.replace(
    "function _crypt(b, salt, rounds, callback, progressCallback)",
    "_crypt = __dhow_accelerate_bcrypt(_crypt); $&",
  );
}

function packageOf(file: string): string | undefined {
  return /^.*\/node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(file)?.[1];
}

const accelerate: typeof bcrypt.accelerate = (original) =>
  own<typeof bcrypt>("packages/bcrypt").accelerate(original);
Object.defineProperties(globalThis, {
  __dhow_adapt_source: { value: adaptSource },
  __dhow_accelerate_bcrypt: { value: accelerate },
});
