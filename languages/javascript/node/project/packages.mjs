// Finds the project's own packages: the members of its workspace, and the folders that dependencies name.

import fs from "node:fs";
import path from "node:path";
import { LOCKS } from "./managers.mjs";
import { isFile, manifestIn, read } from "./system.mjs";

const PLACE = /^(?:file:|link:|portal:|(?=\.{0,2}\/))(.+)/;

const HINT =
  'hint: put dhow.toml in the workspace\'s root, with an `entry` such as "node apps/api/dist/main.js"';

/**
 * @typedef {object} Packages
 * @property {string[]} folders Those that a package manager may read, with the project itself.
 * @property {string[]} archives
 * @property {Map<string, string>} named The folder of each name that a production dependency gives one.
 */

/**
 * Refuses a dependency in a folder outside the project, which a package manager would seek in the registry.
 * @returns {Packages}
 */
export function ownPackages() {
  const members = membersOf(".");
  const outer = outerWorkspace();
  const siblings = outer ? membersOf(outer).map(nameIn) : [];
  const folders = new Set([".", ...members]);
  /** @type {Set<string>} */
  const archives = new Set();
  /** @type {Map<string, string>} */
  const named = new Map();
  for (const folder of folders) {
    const manifest = manifestIn(folder);
    const { dependencies, optionalDependencies, devDependencies } = manifest;
    const needed = { ...dependencies, ...optionalDependencies };
    const replaced = {
      ...manifest.overrides,
      ...manifest.resolutions,
      ...manifest.pnpm?.overrides,
    };
    const all = { ...devDependencies, ...needed, ...replaced };
    for (const [name, range] of Object.entries(all)) {
      if (typeof range !== "string") continue;
      const written = PLACE.exec(range)?.[1];
      const place =
        written && path.relative(".", path.resolve(folder, written));
      const isNeeded = name in needed || name in replaced;
      const isOutside =
        place === undefined
          ? (range.startsWith("workspace:") && members.length === 0) ||
            (siblings.includes(name) && !range.includes(":"))
          : place.startsWith("..");
      if (isOutside && isNeeded)
        throw new Error(
          `the dependency \`${name}\` is outside the project\n${HINT}`,
        );
      if (isOutside || !place) continue;
      if (isFile(place)) archives.add(place);
      if (!isFile(`${place}/package.json`)) continue;
      folders.add(place);
      if (name in needed) named.set(name, place);
    }
  }
  return { folders: [...folders], archives: [...archives], named };
}

/**
 * Returns the root of the workspace of which the project is a member. A project with a lock file stands alone.
 * @returns {string | undefined}
 */
export function outerWorkspace() {
  if (LOCKS.some(([, file]) => isFile(file))) return;
  for (let root = ".."; ; root += "/..") {
    if (membersOf(root).some((it) => path.relative(it, ".") === ""))
      return root;
    if (path.resolve(root) === path.resolve(root, "..")) return;
  }
}

/**
 * Returns the folders of a workspace's packages.
 * @param {string} root
 * @returns {string[]}
 */
export function membersOf(root) {
  const patterns = patternsOf(root);
  if (patterns.length === 0) return [];
  const expressions = patterns
    .filter((it) => !it.startsWith("!"))
    .map(toExpression);
  return packagesBelow(root).filter((folder) =>
    expressions.some((it) => it.test(path.relative(root, folder))),
  );
}

/** @type {(folder: string) => string | undefined} */
export const nameIn = (folder) => manifestIn(folder).name;

/** @type {(root: string) => string[]} */
function patternsOf(root) {
  const settings = read(`${root}/pnpm-workspace.yaml`)?.replace(/#.*/g, "");
  const list = /^["']?packages["']?:(.*(?:\r?\n(?:[ \t\]-].*)?)*)/m.exec(
    settings ?? "",
  );
  if (list)
    return [...list[1].matchAll(/"(.*?)"|'(.*?)'|[^\s,[\]-][^\s,\]]*/g)].map(
      ([plain, double, single]) => double ?? single ?? plain,
    );
  const { workspaces = [] } = manifestIn(root);
  return Array.isArray(workspaces) ? workspaces : (workspaces?.packages ?? []);
}

/**
 * Anything but a plain name or `*` matches all, so that no member is missed.
 * @param {string} pattern
 */
function toExpression(pattern) {
  const source = path
    .normalize(pattern)
    .replace(/\/$/, "")
    .replace(
      /\/?\*\*.*|[^/]*[^\w\s@./*-].*|[.*]/g,
      (part) => ({ ".": "\\.", "*": "[^/]*" })[part] ?? ".*",
    );
  return new RegExp(`^${source}$`);
}

/** @type {(folder: string) => string[]} */
function packagesBelow(folder) {
  return fs
    .readdirSync(folder, { withFileTypes: true })
    .filter(
      (it) => it.isDirectory() && !/^(\.|node_modules$|dist$)/.test(it.name),
    )
    .map((it) => path.join(folder, it.name))
    .flatMap((it) => [
      ...(isFile(`${it}/package.json`) ? [it] : []),
      ...packagesBelow(it),
    ]);
}
