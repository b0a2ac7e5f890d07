// The project's files in the image.

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { below, isFile, remove, write } from "./system.mjs";

/** @typedef {Map<string, () => Buffer>} Files Paths, each with a function that reads the content. */

/** Further files in a warning are not named. */
const NAMED_MAX = 10;

const MAY_BE_SECRET =
  /secret|credential|passw|token|private|account|local|\.(key|p12|pfx)$/i;

/**
 * Asks `dhow build` for the files to pack.
 * @returns {Files}
 */
export function select() {
  const asked = spawnSync("sh", [".dhow/select.sh"], {
    stdio: ["ignore", "pipe", "inherit"],
    maxBuffer: Infinity,
  });
  if (asked.status !== 0) throw new Error("selecting the files to pack failed");
  const paths = String(asked.stdout).split("\0").filter(isFile);
  return new Map(paths.map((file) => [file, () => fs.readFileSync(file)]));
}

/**
 * Makes a folder hold the files below `source`, beside its `node_modules`. Unchanged files keep their times.
 * @param {Files} files
 * @param {string} source
 * @param {string} folder
 */
export function mirror(files, source, folder) {
  for (const file of below(folder)) {
    if (files.has(path.join(source, file)) || file.startsWith("node_modules/"))
      continue;
    remove(`${folder}/${file}`);
    for (
      let outer = path.dirname(file);
      outer !== "." && fs.readdirSync(`${folder}/${outer}`).length === 0;
      outer = path.dirname(outer)
    )
      remove(`${folder}/${outer}`);
  }
  for (const [file, read] of files) {
    const relative = path.relative(source, file);
    if (relative.startsWith("../")) continue;
    const [target, content] = [`${folder}/${relative}`, read()];
    if (!isFile(target) || !fs.readFileSync(target).equals(content))
      write(target, content);
  }
}

/**
 * Returns the first files whose path and text match.
 * @param {Files} files
 * @param {RegExp} name
 * @param {RegExp} text
 * @returns {string[]}
 */
export function search(files, name, text) {
  return [...files]
    .filter(([file, read]) => name.test(file) && text.test(String(read())))
    .map(([file]) => file)
    .slice(0, NAMED_MAX);
}

/**
 * Returns the first files that may hold secrets, and that a `.dockerignore` excludes. The build does not leave them out,
 * because that file also lists what a Dockerfile builds.
 * @param {string[]} files
 * @param {string} text
 * @returns {string[]}
 */
export function keptFromDocker(files, text) {
  const rules = text.split(/\r?\n/).map((line) => {
    const [, negation, glob] =
      /^\s*(!?)(?:\.?\/)?(.*?)\/?\s*$/.exec(line) ?? [];
    const source = glob
      .replace(/[$()+.[\\\]^{|}]/g, "\\$&")
      .replace(
        /\*\*\/?|[*?]/g,
        (it) => ({ "*": "[^/]*", "?": "[^/]" })[it] ?? ".*",
      );
    return { excludes: !negation, pattern: new RegExp(`^${source}(/|$)`) };
  });
  return files
    .filter(
      (file) =>
        MAY_BE_SECRET.test(file) &&
        !/\.([cm]?[jt]sx?|map|md)$|example/.test(file),
    )
    .filter(
      (file) => rules.findLast(({ pattern }) => pattern.test(file))?.excludes,
    )
    .slice(0, NAMED_MAX);
}
