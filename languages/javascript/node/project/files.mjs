// The project's files in the image.

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { below, isFile, remove, write } from "./system.mjs";

/** @typedef {Map<string, () => Buffer>} Files Paths, each with a function that reads the content. */

/** Further files in a warning are not named. */
const NAMED_MAX = 10;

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
