// Finds the file that a command runs, what it imports, and its arguments in the image.

import fs from "node:fs";
import path from "node:path";
import { PRODUCTION } from "./dependencies.mjs";
import { HINT } from "./start.mjs";
import { isFile, manifestIn } from "./system.mjs";
import { compiledName, LOADER } from "./typescript.mjs";

/** @import { Files } from "./files.mjs" */

const ENDINGS = ["", ".js", ".ts", ".tsx", "/index.js", "/index.ts"];

const RELATIVE_IMPORT =
  /\b(?:from|import|require)\s*\(?\s*["'](\.\.?\/.*?)["']/g;

const PRELOADS = [
  "-r",
  "--require",
  "--import",
  "--loader",
  "--experimental-loader",
];

/**
 * Follows the relative imports of some programs, and returns each file that is imported but not packed.
 * @param {string[]} programs
 * @param {Files} files
 * @returns {string[]}
 */
export function unpackedImports(programs, files) {
  const reached = new Set(programs.filter((file) => files.has(file)));
  for (const file of reached) {
    const text = String(files.get(file)?.() ?? "").replace(
      /^\s*(\/\/|\/?\*|import type ).*/gm,
      "",
    );
    for (const [, name] of text.matchAll(RELATIVE_IMPORT)) {
      const stem = path.join(path.dirname(file), name);
      const found = [stem, stem.replace(/js$/, "ts")]
        .flatMap((it) =>
          [...ENDINGS, ".json"].map((ending) => path.normalize(it + ending)),
        )
        .find((it) => files.has(it) || isFile(it));
      if (found && !found.includes("node_modules/")) reached.add(found);
    }
  }
  return [...reached].filter((file) => !files.has(file));
}

/**
 * Returns the path of a program's file, which may still be TypeScript.
 * @param {string} name
 * @param {Files} files
 * @returns {string}
 */
export function locate(name, files) {
  if (name.startsWith("node_modules/")) {
    const found = ENDINGS.map(
      (ending) => `${PRODUCTION}/${name}${ending}`,
    ).find(isFile);
    if (found)
      return path.relative(fs.realpathSync(PRODUCTION), fs.realpathSync(found));
    throw new Error(
      `\`${name.replace("node_modules/.bin/", "")}\` is not in a package of \`dependencies\`, so the image lacks it\n${HINT}`,
    );
  }
  const stems = [
    path.join(name, manifestIn(name).main ?? ""),
    name,
    name.replace(/js$/, "ts"),
    // Nest's compiler adds this level if the project has TypeScript outside `src`, and `nest start` looks there too.
    name.replace(/^(dist\/(.*\/)?)main$/, "$1src/main"),
  ];
  const found = stems
    .flatMap((stem) => ENDINGS.map((ending) => path.normalize(stem + ending)))
    .find(isFile);
  if (!found)
    throw new Error(
      `\`${name}\` does not exist, and no \`build\` script has made it\n${HINT}`,
    );
  if (files.has(found)) return found;
  throw new Error(
    `\`${found}\` is not packed\nhint: add "${found.split("/")[0]}" to \`include\` under \`[app]\` in dhow.toml`,
  );
}

/**
 * Returns the arguments of `node`.
 * @param {import("./start.mjs").Program} program With the file that `locate` has found.
 * @param {{isCompiled: boolean}} state
 * @returns {string[]}
 */
export function argumentsOf({ options, file, args }, { isCompiled }) {
  const flags = options.flatMap(([name, value]) => {
    if (value === undefined) return name;
    // An image has no `.env`, but a Pod may mount one.
    if (name === "--env-file") return `--env-file-if-exists=${value}`;
    if (!PRELOADS.includes(name))
      return name.startsWith("--") ? `${name}=${value}` : [name, value];
    const aid = /^(dotenv|source-map-support)\//.exec(value)?.[1];
    const isNeedless =
      (isCompiled && LOADER.test(value)) ||
      (aid && !fs.existsSync(`${PRODUCTION}/node_modules/${aid}`));
    return isNeedless ? [] : [name, compiledName(value)];
  });
  return [...flags, compiledName(file), ...args];
}
