// Files, processes and messages. The working directory is the project.

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";

/**
 * @typedef {object} Manifest The parts of a `package.json` that the build reads.
 * @property {string} [name]
 * @property {string} [version]
 * @property {string} [type]
 * @property {string} [main]
 * @property {string} [packageManager]
 * @property {string[] | {packages?: string[]}} [workspaces]
 * @property {string[]} [cpu]
 * @property {Record<string, unknown>} [config]
 * @property {Record<string, string>} [scripts]
 * @property {Record<string, string>} [dependencies]
 * @property {Record<string, string>} [devDependencies]
 * @property {Record<string, string>} [peerDependencies]
 * @property {Record<string, string>} [optionalDependencies]
 * @property {Record<string, unknown>} [overrides]
 * @property {Record<string, unknown>} [resolutions]
 * @property {{overrides?: Record<string, unknown>}} [pnpm]
 */

/**
 * @param {string} file
 * @returns {boolean}
 */
export function isFile(file) {
  return fs.existsSync(file) && fs.statSync(file).isFile();
}

/**
 * @param {string} file
 * @returns {string | undefined}
 */
export function read(file) {
  if (isFile(file)) return fs.readFileSync(file, "utf8").replace(/^\ufeff/, "");
}

/**
 * @param {string} folder
 * @returns {Manifest}
 */
export function manifestIn(folder) {
  const file = path.join(folder, "package.json");
  try {
    return JSON.parse(read(file) ?? "{}");
  } catch (error) {
    throw new Error(`${file}: ${error}`);
  }
}

/** @param {string} target */
export function remove(target) {
  fs.rmSync(target, { recursive: true, force: true });
}

/**
 * Replaces a file instead of changing it, because pnpm links files to its store.
 * @param {string} file
 * @param {string | Buffer} content
 */
export function write(file, content) {
  fs.mkdirSync(path.dirname(file), { recursive: true });
  remove(file);
  fs.writeFileSync(file, content);
}

/**
 * Returns the relative paths of the files and links below a folder, if it exists.
 * @param {string} folder
 * @returns {string[]}
 */
export function below(folder) {
  if (!fs.existsSync(folder)) return [];
  return fs
    .readdirSync(folder, { withFileTypes: true })
    .flatMap((entry) =>
      entry.isDirectory()
        ? below(`${folder}/${entry.name}`).map(
            (file) => `${entry.name}/${file}`,
          )
        : entry.name,
    );
}

/**
 * Runs a shell command, whose output goes to the user.
 * @param {string} command
 * @param {{cwd?: string, env?: Record<string, string>}} options
 * @returns {boolean}
 */
export function succeeds(command, { cwd, env } = {}) {
  return (
    spawnSync("sh", ["-c", command], {
      cwd,
      env: { ...process.env, ...env },
      stdio: "inherit",
    }).status === 0
  );
}

/** @type {(...values: Parameters<typeof succeeds>) => void} */
export function run(command, options) {
  if (!succeeds(command, options)) throw new Error(`\`${command}\` failed`);
}

/** @param {string} folder */
export function addToPath(folder) {
  process.env.PATH = `${path.resolve(folder)}${path.delimiter}${process.env.PATH}`;
}

/**
 * Installs a package that the build needs, apart from the project's. Returns its `node_modules`.
 * @param {string} name
 * @param {string} version
 * @returns {string}
 */
export function tool(name, version) {
  const folder = `.dhow/tools/${path.basename(name)}-${version}`;
  if (!isFile(`${folder}/installed`)) {
    console.error(`installing ${name} ${version} in .dhow`);
    write(
      `${folder}/package.json`,
      JSON.stringify({ dependencies: { [name]: version } }),
    );
    run(
      `npm install --prefix ${folder} --prefer-offline --ignore-scripts --no-audit --no-fund --loglevel=error`,
    );
    write(`${folder}/installed`, "");
  }
  return path.resolve(folder, "node_modules");
}
