// Installs dependencies: all of them in the project if its scripts need them, and those of the image in `.dhow`.

import { createHash } from "node:crypto";
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { findAddons, findInstallScripts } from "./addons.mjs";
import { unlocked } from "./managers.mjs";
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

/**
 * @typedef {object} Installation
 * @property {string} input
 * @property {string[]} folders Each `node_modules` of the project and its own packages.
 * @property {[string, string][]} local The places in those that stand for a folder of the project, with that folder.
 * @property {string[][]} addons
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
export function provide({ name, fallback }) {
  if (fallback && !succeeds(`command -v ${name} >/dev/null`))
    addToPath(`${tool(...fallback)}/.bin`);
}

/**
 * Returns the files that decide what gets installed.
 * @param {Manager} manager
 * @returns {string[]}
 */
export function inputsOf({ lock }) {
  const { workspaces, dependencies = {} } = manifestIn(".");
  const isWorkspace =
    workspaces || /^packages:/m.test(read("pnpm-workspace.yaml") ?? "");
  const local = Object.entries(dependencies).flatMap(([name, range]) => {
    const place = /^(?:file:|link:|portal:|(?=\.{0,2}\/))(.+)/.exec(range)?.[1];
    if (
      place
        ? path.relative(".", place).startsWith("..")
        : /^workspace:/.test(range) && !isWorkspace
    )
      throw new Error(
        `the dependency \`${name}\` is outside the project\nhint: put dhow.toml in the workspace's root, with an \`entry\` such as "node apps/api/dist/main.js"`,
      );
    return place
      ? [place, `${place}/package.json`].map((file) => path.relative(".", file))
      : [];
  });
  const folders = SETTINGS_FOLDERS.flatMap((folder) =>
    below(folder).map((file) => `${folder}/${file}`),
  );
  const all = [
    "package.json",
    lock ?? "",
    ...SETTINGS,
    ...folders,
    ...local,
    ...(isWorkspace ? manifests(".") : []),
  ];
  return [...new Set(all)].filter(isFile);
}

/** @type {(folder: string) => string[]} */
function manifests(folder) {
  const inner = fs
    .readdirSync(folder, { withFileTypes: true })
    .filter(
      (it) => it.isDirectory() && !/^(\.|node_modules$|dist$)/.test(it.name),
    );
  return [
    path.join(folder, "package.json"),
    ...inner.flatMap((it) => manifests(path.join(folder, it.name))),
  ];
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
 * @returns {Installation}
 */
export function installProduction(manager, inputs) {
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
  const stale = unlocked(
    manifestIn(".").dependencies ?? {},
    manager,
    (manager.lock && read(manager.lock)) ?? "",
  );
  if (stale.length > 0)
    console.error(
      `warning: ${manager.lock} does not match package.json for ${stale.join(", ")}, so the image may get other versions\nhint: run \`${manager.name} install\``,
    );
  remove(PRODUCTION);
  const packages = inputs
    .filter((file) => path.basename(file) === "package.json")
    .map(path.dirname);
  try {
    for (const file of inputs)
      fs.cpSync(file, `${PRODUCTION}/${file}`, { dereference: true });
    // npm and Yarn run some scripts of local packages in spite of their options.
    for (const folder of packages)
      write(
        `${PRODUCTION}/${folder}/package.json`,
        JSON.stringify({ ...manifestIn(folder), scripts: {} }),
      );
    run(manager.production, { cwd: PRODUCTION });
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
    console.error(
      `note: the install scripts of ${skipped.join(", ")} have not run, so the image lacks any file that they make`,
    );
  folders.forEach(prune);
  const local = placeLocal(folders, packages);
  const installation = {
    folders: folders.filter((it) => below(`${PRODUCTION}/${it}`).length > 0),
    local,
    addons,
    input,
  };
  write(stamp, JSON.stringify(installation));
  return installation;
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
 * @param {string[]} packages
 * @returns {[string, string][]}
 */
function placeLocal(folders, packages) {
  const direct = Object.entries(manifestIn(".").dependencies ?? {});
  /** @type {[string, string][]} */
  const local = [];
  for (const source of packages.filter((it) => it !== ".")) {
    const alias = direct.find(
      ([, range]) => path.relative(source, range.replace(/^\w+:/, "")) === "",
    );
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
