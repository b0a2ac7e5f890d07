// Collects the built-in modules, upstream's and those in `lib`, and writes their bytecode.

import fs from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { addPorts } from "./deno.mjs";
import { below, HERE, run, update } from "./system.mjs";
import { undici } from "./undici.mjs";
import * as upstream from "./upstream.mjs";

/** Applications cannot import a name with this prefix. */
const PRIVATE = "__wasm_rquickjs_builtin";

/** @typedef {typeof import("esbuild")} Esbuild */

/**
 * @param {string} work
 * @returns {Esbuild}
 */
export function installEsbuild(work) {
  for (const file of ["package.json", "package-lock.json"])
    update(path.join(work, file), fs.readFileSync(path.join(HERE, file)));
  run(
    ["npm", "ci", "--prefix=.", "--no-audit", "--no-fund", "--loglevel=error"],
    { cwd: work },
  );
  return createRequire(path.join(work, "package.json"))("esbuild");
}

/**
 * Returns the source of each module.
 * @param {import("./sources.mjs").Sources} sources
 * @param {Esbuild} esbuild
 * @returns {Map<string, string>}
 */
export function collect(sources, esbuild) {
  const modules = upstream.modules(sources);
  modules.set(`${PRIVATE}/globals`, { source: upstream.globals(sources) });
  for (const file of below(path.join(HERE, "lib")).filter((file) =>
    /(?<!\.d)\.ts$/.test(file),
  )) {
    const name = `${PRIVATE}/dhow/${file.replace(/\.ts$/, "")}`;
    const source = esbuild
      .transformSync(fs.readFileSync(path.join(HERE, "lib", file)), {
        loader: "ts",
        sourcefile: file,
        target: "es2023",
      })
      .code.replace(
        /(?<=\b(?:from |import[ (])")(\.\.?\/.+?)\.js(?=")/g,
        (_, to) => path.posix.join(name, "..", to),
      );
    if (file.startsWith("node/")) replace(modules, file.slice(5, -3), source);
    else modules.set(name, { source });
  }
  modules.set(`${PRIVATE}/undici`, { source: undici(sources, esbuild) });
  addPorts(modules, sources, esbuild);
  const library = new Map();
  for (const [name, { source, exports }] of modules) {
    const inner = `${PRIVATE}/sync-implementation/${name}`;
    const names = new Set(exports?.flatMap((it) => exportsOf(it, esbuild)));
    if (exports)
      library.set(inner, source).set(name, facade(name, inner, [...names]));
    // The resolver gives a public module's bare name its prefix.
    else if (!modules.has(`node:${name}`)) library.set(name, source);
  }
  return library;
}

/**
 * Puts `lib/node/NAME.ts` in the place of `node:NAME`. If it exports all of upstream's module, that one stays as a
 * private module.
 * @param {ReturnType<typeof upstream.modules>} modules
 * @param {string} name
 * @param {string} source
 */
function replace(modules, name, source) {
  const hidden = `${PRIVATE}/upstream/${name}`;
  const original = modules.get(`node:${name}`);
  const extendsOriginal = source.includes(`export * from "${hidden}"`);
  const exports = [source];
  if (original?.exports && extendsOriginal) {
    modules.set(hidden, { source: original.source });
    exports.push(...original.exports);
  }
  modules.set(`node:${name}`, { source, exports });
}

/**
 * @param {Map<string, string>} library
 * @param {string} compiler
 * @param {string} folder
 */
export function write(library, compiler, folder) {
  const files = [...library].map(([name, source]) => {
    const file = name.replaceAll("/", "+").replaceAll(":", "=");
    update(path.join(folder, file), source);
    return file;
  });
  run([compiler, ...files], { cwd: folder });
  update(path.join(folder, "index"), [...library.keys()].join("\n"));
}

/**
 * @param {string} contents
 * @param {Esbuild} esbuild
 * @returns {string[]}
 */
function exportsOf(contents, esbuild) {
  const { metafile } = esbuild.buildSync({
    stdin: { contents },
    format: "esm",
    metafile: true,
    write: false,
    logLevel: "error",
  });
  return Object.values(metafile.outputs)[0].exports.filter(
    (name) => name !== "default",
  );
}

/**
 * Returns a public module, whose named exports `module.syncBuiltinESMExports` can change.
 * @param {string} name
 * @param {string} inner
 * @param {string[]} names
 * @returns {string}
 */
function facade(name, inner, names) {
  return `import * as inner from "${inner}";
import { publish } from "${PRIVATE}/dhow/facade";
${names.map((it, index) => `let $${index}; export { $${index} as "${it}" };`).join("")}
export default publish("${name}", inner, (from) => {${names.map((it, index) => `$${index} = from["${it}"];`).join("")}});`;
}
