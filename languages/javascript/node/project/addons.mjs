// Finds the native addons among the installed packages, and the other packages that have an install script.

import fs from "node:fs";
import path from "node:path";
import { below, manifestIn } from "./system.mjs";

/** Addons that the runtime replaces, and those whose users do without them. */
const HARMLESS = [
  "argon2",
  "bcrypt",
  "better-sqlite3",
  "bufferutil",
  "oracledb",
  "utf-8-validate",
];

/** Packages whose native code arrives only in an install script. */
const DOWNLOADED = ["@prisma/client"];

/**
 * Returns the path of dependencies from a package to each addon. Optional dependencies are not needed.
 * @param {string} root
 * @param {string} start The package's folder in the root.
 * @returns {string[][]}
 */
export function findAddons(root, start) {
  /** @type {(from: string, name: string) => string | undefined} */
  const locate = (from, name) => {
    const folder = path.join(from, "node_modules", name);
    if (fs.existsSync(folder)) return folder;
    return path.relative(root, from)
      ? locate(path.dirname(from), name)
      : undefined;
  };
  /** @type {(folder: string) => boolean} */
  const hasAddon = (folder) =>
    below(folder).some((file) =>
      /^binding\.gyp$|^(?!node_modules\/|tests?\/).*\.node$/.test(file),
    );
  /** @type {Map<string, boolean>} */
  const known = new Map();
  /** @type {(folder: string) => boolean} */
  const isAddon = (folder) => {
    // Many addons come as one optional package for each platform.
    const builds = Object.keys(
      manifestIn(folder).optionalDependencies ?? {},
    ).flatMap((name) => locate(folder, name) ?? []);
    const found =
      known.get(folder) ??
      [folder, ...builds.filter((it) => manifestIn(it).cpu)].some(hasAddon);
    known.set(folder, found);
    return found;
  };
  /** @type {(folder: string) => string[]} */
  const needs = (folder) => {
    const { dependencies = {}, optionalDependencies = {} } = manifestIn(folder);
    return Object.keys(dependencies).filter(
      (name) => !(name in optionalDependencies) && !HARMLESS.includes(name),
    );
  };
  const top = path.join(root, start);
  return needs(top).flatMap((direct) => {
    const [chains, found] = [
      new Map([[locate(top, direct), [direct]]]),
      /** @type {string[][]} */ ([]),
    ];
    for (const [folder, chain] of chains) {
      if (!folder) continue;
      if (DOWNLOADED.includes(chain[chain.length - 1]) || isAddon(folder))
        found.push(chain);
      else
        for (const name of needs(folder)) {
          const next = locate(folder, name);
          if (!chains.has(next)) chains.set(next, [...chain, name]);
        }
    }
    // A library such as an ORM loads its driver as a peer.
    const hosts =
      found.length > 0
        ? needs(top).filter(
            (name) =>
              direct in
              (manifestIn(locate(top, name) ?? top).peerDependencies ?? {}),
          )
        : [];
    return found.flatMap((chain) => [
      chain,
      ...hosts.map((host) => [host, ...chain]),
    ]);
  });
}

/**
 * Returns the packages whose install script has not run, apart from addons, which have their own warning.
 * @param {string} folder A `node_modules`.
 * @param {string[][]} addons
 * @returns {string[]}
 */
export function findInstallScripts(folder, addons) {
  const known = [...HARMLESS, ...addons.map((chain) => chain.at(-1))];
  const names = below(folder).flatMap((file) => {
    const [, name] =
      /(?:^|node_modules\/)((?:@[^/]+\/)?[^/]+)\/package\.json$/.exec(file) ??
      [];
    if (!name || known.includes(name)) return [];
    const { scripts = {} } = manifestIn(path.join(folder, path.dirname(file)));
    return scripts.preinstall || scripts.install || scripts.postinstall
      ? name
      : [];
  });
  return [...new Set(names)].sort();
}

/**
 * Only a warning, because a program may load an addon only with some settings, such as one of several databases.
 * @param {string[][]} addons
 * @param {(name: string) => string | undefined} userOf Finds a file that names a package.
 * @returns {string[]}
 */
export function describeAddons(addons, userOf) {
  const named = new Set();
  const lines = addons.flatMap((chain) => {
    const user = userOf(chain[0]);
    // A library may load a direct dependency as its driver. Other packages that no file names are tools.
    if ((!user && chain.length > 1) || named.has(chain.at(-1))) return [];
    named.add(chain.at(-1));
    return `warning: \`${chain.at(-1)}\` is a native addon, which cannot run: ${[user ?? "package.json", ...chain].join(" → ")}`;
  });
  const hint =
    "hint: loading an addon throws, so use a package in plain JavaScript. Only argon2, bcrypt and better-sqlite3 are replaced";
  return lines.length > 0 ? [...lines, hint] : [];
}
