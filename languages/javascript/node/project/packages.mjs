// Finds the project's own packages: the members of its workspace, and the folders that dependencies name.

import fs from "node:fs";
import path from "node:path";
import { LOCKS, managerOf, unlocked } from "./managers.mjs";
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
  const names = members.map(nameIn);
  const unusable = listedIn(".").filter((it) => !names.includes(nameIn(it)));
  const isSibling = siblingTest();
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
      const isByName = /^(workspace:|[^:]*$)/.test(range) && !written;
      const member = unusable.find((it) => isByName && nameIn(it) === name);
      if (member && isNeeded)
        throw new Error(
          `the dependency \`${name}\` is in ${member}, which is outside the project or behind a link\nhint: keep the workspace's packages in the project, and list their real folders`,
        );
      const isOutside =
        place === undefined
          ? (range.startsWith("workspace:") && members.length === 0) ||
            (isByName &&
              !names.includes(name) &&
              isSibling(name, range, folder))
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
 * Returns a test for the other members of a workspace around the project. Its own lock file may give them another source.
 * @returns {(name: string, range: string, folder: string) => boolean}
 */
function siblingTest() {
  const manager = managerOf(manifestIn("."), read);
  const text = manager.lock && read(manager.lock);
  const root = rootAbove();
  const siblings = root ? listedIn(root).map(nameIn) : [];
  return (name, range, folder) =>
    siblings.includes(name) &&
    (!text || unlocked({ [name]: range }, manager, text, folder).length > 0);
}

/**
 * Returns the root of the workspace of which the project is a member. A project with a lock file stands alone.
 * @returns {string | undefined}
 */
export function outerWorkspace() {
  if (!LOCKS.some(([, file]) => isFile(file))) return rootAbove();
}

/** @returns {string | undefined} */
function rootAbove() {
  for (let root = ".."; ; root += "/..") {
    try {
      if (listedIn(root).some((it) => realPath(it) === "")) return root;
    } catch {
      // As for npm, an unreadable folder above the project is not its workspace.
    }
    if (path.resolve(root) === path.resolve(root, "..")) return;
  }
}

/**
 * Returns the folders of a workspace's packages that an image can have.
 * @param {string} root
 * @returns {string[]}
 */
export function membersOf(root) {
  return listedIn(root).filter(
    (it) => !it.startsWith("../") && realPath(it) === it,
  );
}

/** @type {(folder: string) => string} */
const realPath = (folder) => path.relative(".", fs.realpathSync(folder));

/** @type {(root: string) => string[]} */
function listedIn(root) {
  const folders = patternsOf(root)
    .filter((it) => !it.startsWith("!"))
    .flatMap(withoutBraces)
    .flatMap((it) => matching(root, it.split("/")));
  return [...new Set(folders)]
    .filter((it) => it !== root && isFile(`${it}/package.json`))
    .sort();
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

/** @type {(pattern: string) => string[]} */
function withoutBraces(pattern) {
  const [, before, list, after] = /(.*)\{(.*?)\}(.*)/.exec(pattern) ?? [];
  if (list === undefined) return [pattern];
  return list.split(",").flatMap((it) => withoutBraces(before + it + after));
}

/**
 * Returns the paths that the parts of a pattern name. A part with rarer syntax matches all, so that no member is missed.
 * @type {(folder: string, parts: string[]) => string[]}
 */
function matching(folder, [part, ...rest]) {
  if (part === undefined) return [folder];
  if (!/[*?[(]/.test(part)) return matching(path.join(folder, part), rest);
  if (!fs.existsSync(`${folder}/`)) return [];
  const source = /[?[(]/.test(part)
    ? ".*"
    : part.replace(/[^\w*]/g, "\\$&").replace(/\*+/g, ".*");
  const found = fs
    .readdirSync(folder, { withFileTypes: true })
    .filter(({ name }) => new RegExp(`^${source}$`).test(name))
    .filter(({ name }) => name !== "node_modules")
    .filter(({ name }) => part.startsWith(".") || !name.startsWith("."));
  if (part !== "**")
    return found.flatMap((it) => matching(path.join(folder, it.name), rest));
  // A build may copy a manifest to `dist`, and links may form a circle.
  const deeper = found
    .filter((it) => it.name !== "dist" && !it.isFile())
    .flatMap((it) =>
      matching(
        path.join(folder, it.name),
        it.isDirectory() ? [part, ...rest] : rest,
      ),
    );
  return [...matching(folder, rest), ...deeper];
}
