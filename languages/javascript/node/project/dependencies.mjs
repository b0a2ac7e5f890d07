// Installs dependencies: all of them in the project if its scripts need them, and those of the image in `.dhow`.

import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { findAddons, findInstallScripts } from "./addons.mjs";
import { requestsIn, unlocked } from "./managers.mjs";
import { membersOf, nameIn, outerWorkspace } from "./packages.mjs";
import {
  addToPath,
  below,
  isFile,
  manifestIn,
  read,
  remove,
  run,
  succeeds,
  tool,
  write,
} from "./system.mjs";

/** @import { Manager } from "./managers.mjs" */
/** @import { Packages } from "./packages.mjs" */

/**
 * @typedef {object} Installation
 * @property {string} input
 * @property {string[]} folders Each `node_modules` of the project and its own packages.
 * @property {[string, string][]} local The places in those that stand for a folder of the project, with that folder.
 * @property {string[][]} addons
 * @property {string[]} remarks Each build repeats them.
 */

/** The folder with the image's `node_modules`. */
export const PRODUCTION = ".dhow/production";

const SETTINGS = [
  ".npmrc",
  ".yarnrc",
  ".yarnrc.yml",
  ".pnpmfile.cjs",
  "pnpm-workspace.yaml",
];
const SETTINGS_FOLDERS = [
  "patches",
  ".yarn/patches",
  ".yarn/plugins",
  ".yarn/releases",
];

/** Type declarations, and the managers' records, which have times and the registry's address. */
const UNUSED =
  /(?<!typescript\/lib\/.*)\.d\.[cm]?ts(\.map)?$|^\.(?!bin\/)|(^|\/)\.npmrc$|^better-sqlite3\/deps\//;

/**
 * Puts the manager on `PATH`, also for the project's scripts.
 * @param {Manager} manager
 */
export function provide({ name, fallback, majors: [first, last] = [0, 0] }) {
  if (!fallback) return;
  const asked = spawnSync(name, ["--version"], { encoding: "utf8" });
  const major = Number.parseInt(asked.stdout, 10);
  if (!(major >= first && major <= last))
    addToPath(`${tool(...fallback)}/.bin`);
}

/**
 * Returns the files that decide what gets installed.
 * @param {Manager} manager
 * @param {Packages} own
 * @returns {string[]}
 */
export function inputsOf({ lock }, { folders, archives }) {
  const settings = SETTINGS_FOLDERS.flatMap((folder) =>
    below(folder).map((file) => `${folder}/${file}`),
  );
  const manifests = folders.map((it) => path.join(it, "package.json"));
  const all = [...manifests, lock ?? "", ...SETTINGS, ...settings, ...archives];
  return all.filter(isFile);
}

/**
 * Leaves out the project's version and ordinary scripts, which change often and install nothing.
 * @param {string[]} inputs
 * @returns {string}
 */
function digest(inputs) {
  const { scripts, version: _, ...rest } = manifestIn(".");
  const hash = createHash("sha256").update(
    JSON.stringify([rest, scripts?.postinstall]),
  );
  for (const file of inputs.filter((it) => it !== "package.json"))
    hash.update(`\0${file}\0`).update(fs.readFileSync(file));
  return hash.digest("hex");
}

/**
 * Installs as the user would, so that `node_modules` stays usable outside Dhow.
 * @param {Manager} manager
 * @param {string[]} inputs
 */
export function installAll(manager, inputs) {
  const [stamp, input] = ["node_modules/.dhow-installed", digest(inputs)];
  if (read(stamp) === input) return;
  console.error(
    `installing the dependencies of the build with ${manager.name}`,
  );
  // A build must not install Git hooks.
  const env = { HUSKY: "0" };
  if (!succeeds(manager.all, { env })) {
    // The image needs no compiled addon.
    console.error("trying again without the install scripts of packages");
    run(`${manager.all} ${manager.withoutScripts ?? "--ignore-scripts"}`, {
      env,
    });
    console.error(
      "warning: no install script has run in node_modules\nhint: run `npm rebuild` before you use a native addon outside Dhow",
    );
    run("npm run postinstall --if-present", { env });
  }
  write(stamp, input);
}

/**
 * Leaves the folders untouched while their inputs stay the same, so that their layers are not compressed again.
 * @param {Manager} manager
 * @param {string[]} inputs
 * @param {Packages} own
 * @returns {Installation}
 */
export function installProduction(manager, inputs, own) {
  const [stamp, input] = [
    `${PRODUCTION}/installed.json`,
    digest([...inputs, fileURLToPath(import.meta.url)]),
  ];
  if (read(stamp)?.endsWith(`"${input}"}`))
    return JSON.parse(String(read(stamp)));
  console.error(
    `installing the production dependencies of ${manager.lock ?? "package.json"} with ${manager.name}`,
  );
  if (!manager.lock)
    console.error(
      "note: the project's folder has no lock file, so these are the newest versions that package.json allows",
    );
  const packages = own.folders;
  const remarks = outdated(manager, own);
  remove(PRODUCTION);
  try {
    for (const file of inputs)
      fs.cpSync(file, `${PRODUCTION}/${file}`, { dereference: true });
    // The workspace's root may name a private registry.
    const shared = `${outerWorkspace()}/.npmrc`;
    if (isFile(shared))
      write(`${PRODUCTION}/.npmrc`, `${read(shared)}\n${read(".npmrc") ?? ""}`);
    for (const folder of packages)
      write(
        `${PRODUCTION}/${folder}/package.json`,
        JSON.stringify({
          ...manifestIn(folder),
          // npm and Yarn run some scripts of local packages in spite of their options.
          scripts: {},
          ...(manager.updatesCopy && { devDependencies: {} }),
        }),
      );
    run(manager.production, { cwd: PRODUCTION });
    if (manager.updatesCopy && manager.lock) requireLocked(manager.lock);
    if (manifestIn(".").scripts?.postinstall?.includes("patch-package"))
      run("patch-package --error-on-fail", {
        cwd: PRODUCTION,
        env: { NODE_ENV: "production" },
      });
  } finally {
    // These may hold tokens.
    for (const file of SETTINGS) remove(`${PRODUCTION}/${file}`);
  }
  const folders = packages.map((folder) => path.join(folder, "node_modules"));
  const addons = packages.flatMap((folder) => findAddons(PRODUCTION, folder));
  const skipped = folders.flatMap((folder) =>
    findInstallScripts(`${PRODUCTION}/${folder}`, addons),
  );
  if (skipped.length > 0)
    remarks.push(
      `note: the install scripts of ${skipped.join(", ")} have not run, so the image lacks any file that they make`,
    );
  folders.forEach(prune);
  const local = placeLocal(folders, own);
  const installation = {
    folders: folders.filter((it) => below(`${PRODUCTION}/${it}`).length > 0),
    local,
    addons,
    remarks,
    input,
  };
  write(stamp, JSON.stringify(installation));
  return installation;
}

/**
 * @param {Manager} manager
 * @param {Packages} own
 * @returns {string[]}
 */
function outdated(manager, { folders, named }) {
  const text = (manager.lock && read(manager.lock)) ?? "";
  const local = [...folders.map(nameIn), ...named.keys()];
  // The lock file may have nothing of a package for development.
  const used = folders.filter(
    (it) => it === "." || [...named.values(), ...membersOf(".")].includes(it),
  );
  const stale = used.flatMap((folder) => {
    const all = Object.entries(manifestIn(folder).dependencies ?? {});
    const others = all.filter(
      ([name, range]) =>
        !local.includes(name) && !/^(file:|\.{0,2}\/)/.test(range),
    );
    return unlocked(Object.fromEntries(others), manager, text, folder);
  });
  if (stale.length === 0) return [];
  return [
    `warning: ${manager.lock} does not match package.json for ${[...new Set(stale)].join(", ")}, so the image may get other versions\nhint: run \`${manager.name} install\``,
  ];
}

/**
 * Refuses an installation that has added to its copy of Yarn's lock file. The entries of patches and folders vary.
 * @param {string} lock
 */
function requireLocked(lock) {
  const locked = new Set(requestsIn(read(lock) ?? ""));
  const added = requestsIn(read(`${PRODUCTION}/${lock}`) ?? "").filter(
    (it) => !locked.has(it) && !/@(file|link|patch|portal|workspace):/.test(it),
  );
  if (added.length > 0)
    throw new Error(
      `${lock} does not match package.json for ${added.join(", ")}\nhint: run \`yarn install\``,
    );
}

/** @param {string} folder */
function prune(folder) {
  const root = path.resolve(PRODUCTION, folder);
  for (const file of below(root)) {
    const full = `${root}/${file}`;
    const isStray =
      /(^|\/)\.bin\//.test(file) &&
      !(fs.existsSync(full) && fs.realpathSync(full).startsWith(`${root}/`));
    if (UNUSED.test(file) || isStray) fs.unlinkSync(full);
    // The name is enough for the runtime to replace or refuse an addon.
    else if (file.endsWith(".node")) write(full, "");
  }
}

/**
 * Gives each of the project's own packages one folder in the top `node_modules`, because a link cannot leave its layer.
 * @param {string[]} folders
 * @param {Packages} own
 * @returns {[string, string][]}
 */
function placeLocal(folders, { folders: packages, named }) {
  /** @type {[string, string][]} */
  const local = [];
  for (const source of packages.filter((it) => it !== ".")) {
    const alias = [...named].find(([, place]) => place === source);
    const name = alias?.[0] ?? manifestIn(source).name ?? path.basename(source);
    const links = folders
      .map((folder) => `${PRODUCTION}/${folder}/${name}`)
      .filter((it) =>
        fs.lstatSync(it, { throwIfNoEntry: false })?.isSymbolicLink(),
      );
    links.forEach(remove);
    if (!alias && links.length === 0) continue;
    // For `file:`, some managers make a copy instead of a link.
    if (!alias && fs.existsSync(`${PRODUCTION}/node_modules/${name}`))
      throw new Error(
        `\`${name}\` is both a package of the workspace and one from the registry\nhint: rename the former`,
      );
    local.push([`node_modules/${name}`, source]);
  }
  for (const [place, source] of local) {
    const own = `${PRODUCTION}/${source}/node_modules`;
    write(`${PRODUCTION}/${place}/package.json`, "{}");
    if (fs.existsSync(own))
      fs.cpSync(own, `${PRODUCTION}/${place}/node_modules`, {
        recursive: true,
        verbatimSymlinks: true,
      });
  }
  return local;
}
