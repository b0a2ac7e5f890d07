// Compiles the TypeScript that a project runs directly, with ts-node, tsx or Node.js itself. Types are not checked.

import { createRequire } from "node:module";
import path from "node:path";
import { manifestIn, read, tool } from "./system.mjs";

/** The project's own compiler may be missing or have no API, and bundlers cannot emit the metadata of decorators. */
const VERSION = "5.9.3";

export const SOURCE = /(?<!\.d)\.([cm]?)tsx?$/;

/** The modules that make Node.js compile TypeScript. */
export const LOADER =
  /^(ts-node|tsx|tsconfig-paths|@swc-node\/register|@swc\/register|esbuild-register)(\/|$)/;

/** @type {(file: string) => string} */
export const compiledName = (file) => file.replace(SOURCE, ".$1js");

/**
 * Returns the text of each new or changed file.
 * @param {string[]} sources The TypeScript files.
 * @param {string[]} scripts JavaScript files that load them.
 * @param {string} settings
 * @returns {Map<string, string>}
 */
export function compile(sources, scripts, settings = "tsconfig.json") {
  const ts = createRequire(import.meta.url)(
    `${tool("typescript", VERSION)}/typescript`,
  );
  const { config = {}, error } = ts.parseConfigFileTextToJson(
    settings,
    read(settings) ?? "{}",
  );
  const parsed = ts.parseJsonConfigFileContent(
    { ...config, files: [], include: [] },
    ts.sys,
    path.resolve(path.dirname(settings)),
  );
  const own = parsed.options;
  const options = {
    ...Object.fromEntries(
      Object.entries(own).filter(([name]) => !OF_OUTPUT.test(name)),
    ),
    // An older target also selects the older meaning of class fields.
    target: Math.min(
      Math.max(own.target ?? Infinity, ts.ScriptTarget.ES2020),
      ts.ScriptTarget.ES2022,
    ),
    module:
      manifestIn(".").type === "module"
        ? ts.ModuleKind.ESNext
        : ts.ModuleKind.CommonJS,
    moduleResolution: ts.ModuleResolutionKind.Bundler,
    esModuleInterop:
      own.esModuleInterop ??
      (own.module !== ts.ModuleKind.CommonJS || hasInterop()),
    jsx: own.jsx === ts.JsxEmit.ReactJSX ? own.jsx : ts.JsxEmit.React,
    resolveJsonModule: true,
    noCheck: true,
    // Only the metadata of decorators depends on the types of other packages.
    ...(own.emitDecoratorMetadata
      ? {}
      : { noLib: true, noResolve: true, types: [] }),
  };
  const program = ts.createProgram(
    sources.map((file) => path.resolve(file)),
    options,
  );
  const parsedSources = sources.map((file) =>
    program.getSourceFile(path.resolve(file)),
  );
  const faults = [
    ...(error ? [error] : []),
    ...parsed.errors.filter((/** @type {{code: number}} */ it) =>
      MISSING_BASE.includes(it.code),
    ),
    ...parsedSources.flatMap((file) => program.getSyntacticDiagnostics(file)),
  ];
  if (faults.length > 0)
    throw new Error(
      ts.formatDiagnostics(faults, ts.createCompilerHost(options)).trimEnd(),
    );

  /** @type {(file: string, text: string) => string} */
  const withFullImports = (file, text) => {
    let result = text;
    for (const { fileName: name, pos } of ts
      .preProcessFile(text, true, true)
      .importedFiles.reverse()) {
      const found = ts.resolveModuleName(
        name,
        path.resolve(file),
        options,
        ts.sys,
      ).resolvedModule;
      const [start, end] = [
        text.slice(0, pos),
        result.slice(pos + name.length + 2),
      ];
      // ts-node's own module has only to exist.
      if (LOADER.test(name)) result = `${start}"node:process"${end}`;
      if (!found || found.isExternalLibraryImport) continue;
      const target = compiledName(
        found.resolvedFileName.replace(/\.d(\.[cm]?ts)$/, "$1"),
      );
      const relative = path
        .relative(path.dirname(file), target)
        .replace(/^(?!\.\.\/)/, "./");
      const isBareJson =
        target.endsWith(".json") &&
        start.endsWith("from ") &&
        end.startsWith(";");
      result = `${start}${JSON.stringify(relative)}${isBareJson ? ' with { type: "json" }' : ""}${end}`;
    }
    return result;
  };
  const results = new Map(
    scripts.map((file) => [file, withFullImports(file, String(read(file)))]),
  );
  sources.forEach((file, index) => {
    program.emit(
      parsedSources[index],
      (/** @type {string} */ _name, /** @type {string} */ text) =>
        results.set(
          compiledName(file),
          withFullImports(file, withLocation(text)),
        ),
    );
  });
  return results;
}

/**
 * tsx provides `import.meta` in CommonJS too.
 * @param {string} text
 * @returns {string}
 */
function withLocation(text) {
  if (!text.includes('Object.defineProperty(exports, "__esModule"'))
    return text;
  return text.replace(/\bimport\.meta\.(dirname|filename|url)\b/g, (_, name) =>
    name === "url"
      ? 'require("node:url").pathToFileURL(__filename).href'
      : `__${name}`,
  );
}

/** The options about the kind and place of the compiler's results. */
const OF_OUTPUT =
  /^(out|rootDir$|noEmit|emitDeclarationOnly|declaration|composite|incremental|tsBuildInfo|sourceMap|inlineSource|importHelpers|allowJs|checkJs)/;

/** The codes of the errors for an `extends` that cannot be read. */
const MISSING_BASE = [5083, 6053];

/**
 * tsx always lets a default import take a CommonJS module, and TypeScript does from version 6.
 * @returns {boolean}
 */
function hasInterop() {
  const { dependencies, devDependencies } = manifestIn(".");
  const all = { ...dependencies, ...devDependencies };
  return "tsx" in all || !/^\D*[1-5]\b/.test(all.typescript ?? "");
}
