// The loaders of CommonJS and ES modules.

const source = "wasm-rquickjs/skeleton/src";

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "The engine judges a module's source. Upstream's guesses refused valid modules, and took quadratic time.",
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [
        /fn (esm_file_preflight|cjs_named_import)_error_module_source\([^{]*\{/g,
        "$& return None;",
      ],
      [/fn is_node_modules_package_scope\(.*/, "$& return false;"],
      [
        /fn previous_significant_code_byte\(.*/,
        "$& return previous_significant_byte(source, pos);",
      ],
      [/(?<=let has_top_level_await = ).*(?=\s+let injected)/, "false;"],
      [
        /\(source_looks_like_esm\(&source\)\s+\|\| has_cjs_wrapper_lexical_redeclaration\(&source\)\)/,
        `ctx.globals().get::<_, Function>("Function")?
          .call::<_, Value>(("exports, require, module, __filename, __dirname", if source.starts_with("#!") { format!("//{source}") } else { source.clone() }))
          .map_err(|_| ctx.catch()).is_err()`,
      ],
    ],
  },
  {
    reason:
      "`import { name }` did not find the names in CommonJS from esbuild, SWC, Babel or Rollup, such as the AWS SDK.",
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [/if is_statement_boundary\(source, after_(object|call)\)/g, "if true"],
      ['if target != "exports" {', "if target.is_empty() {"],
      [
        "parse_direct_exports_reexport_assignment(source, body_start, binding, key)",
        "$&.or_else(|| parse_define_property_reexport(source, body_start, binding, key))",
      ],
    ],
  },
  {
    reason:
      "An ES module keeps its line numbers and null characters, and may define `require` in any way.",
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [
        /(?<=let declared_cjs_globals = )collect_declared_cjs_globals_in_esm\(source\)(?=;\s+let shadowed)/,
        'vec!["require".to_string()]',
      ],
      [
        "rewrite_import_meta_main(source, &main_expr)",
        String.raw`$&.replace('\0', "\\x00")`,
      ],
      [String.raw`"{}{}\n{}", shebang_line`, '"{}{}{}", shebang_line'],
      [String.raw`"{}\n{}", prologue, source`, '"{}{}", prologue, source'],
      [
        /(?<=injected\.as_str\(\),\s+module_id,\s+)1,\s+0,\s+true/,
        "0, 0, false",
      ],
    ],
  },
  {
    reason: "`lib/builtin.ts` loads private modules at their first use, too.",
    test: "modules.js",
    file: `${source}/builtin/vm.rs`,
    replace: [
      [
        'if !specifier.starts_with("node:") {',
        '$& return super::require_module_namespace_impl(ctx, &specifier, &specifier, "require-builtin");',
      ],
    ],
  },
  ...["events", "fs", "fs_promises", "internal/fs/utils"].map((name) => ({
    reason:
      "There is no global `require`, because libraries take it for a sign of CommonJS.",
    test: "loader.mjs",
    file: `${source}/builtin/${name}.js`,
    /** @type {[RegExp, string][]} */
    replace: [
      [/^/, "import { builtin } from '__wasm_rquickjs_builtin/dhow/builtin';"],
      [/(globalThis\.)?\brequire(?=\('node:)/g, "builtin"],
    ],
  })),
  {
    reason:
      "`require` scanned each source several times, and all that an ES module imports. An imported file was its own parent.",
    test: "loader.mjs",
    file: `${source}/builtin/module.js`,
    replace: [
      [": require(filename);", ": Module._load(filename, undefined, false);"],
      ["= markRequireEsmGraph(esmIdentity)", "= []"],
      [
        "const isMainModule = isMainModuleOverride ||",
        "const known = currentModuleCache()[resolvedFilename]; $& !known &&",
      ],
      [
        "const filename = toCjsCanonicalFilename(resolvedFilename, isMainModule)",
        "const filename = known ? resolvedFilename : toCjsCanonicalFilename(resolvedFilename, isMainModule)",
      ],
      [
        "source = stripV8OptimizationIntrinsics(source);",
        String.raw`source = source.replaceAll('\0', '\\x00');`,
      ],
      [
        "const strippedImportAttributes =",
        "$& !source.includes('import(') && !source.includes('import (') ? { source } :",
      ],
    ],
  },
  {
    reason:
      "Packages such as module-alias and tsconfig-paths hook into `require`, which ignored them or returned empty exports.",
    test: "loader.mjs",
    file: `${source}/builtin/module.js`,
    replace: [
      [
        "// node:-prefixed requires always",
        "if (Module._resolveFilename !== moduleResolveFilename) id = Module._resolveFilename(id, parentModule, isMain); $&",
      ],
      [/parentLookupPaths,(?=\s+preparedTypeScriptGraph,\s+\} = context)/, ""],
      [
        "// Relative or absolute file paths",
        "const parentLookupPaths = id[0] === '.' ? null : parentModule?.paths?.concat(globalPaths);",
      ],
      [
        /(?<=function resolve\(id, options\) \{\s+return )/,
        "parentModule?.filename ? Module._resolveFilename(id, parentModule, false, options) : ",
      ],
      [
        "_defaultJs(mod, filename) {",
        `$&
        if (filename.endsWith('.mjs') || (filename.endsWith('.js') && getPackageScopeInfo(filename)?.packageType === 'module'))
          mod.exports = requireEsmWithCacheGuard(mod, filename);
        else mod._compile(fsModule.readFileSync(filename, 'utf8'), filename);`,
      ],
      [
        "_defaultJson(mod, filename) {",
        "$& mod.exports = JSON.parse(fsModule.readFileSync(filename, 'utf8'));",
      ],
      [
        /$/,
        `Module.prototype.load = function (filename) {
        Object.assign(this, { filename, paths: _nodeModulePaths(pathModule.dirname(filename)) });
        requireExtensions[findLongestRegisteredExtension(filename)](this, filename);
        this.loaded = true;
      };`,
      ],
      [
        "const dir = pathModule.dirname(filepath);",
        "if (filepath.endsWith('/')) filepath += 'noop.js'; $&",
      ],
      [
        /throw err;(?=\s+\}\s+function decorateRequire)/,
        "throw addRequireStackToModuleNotFound(err, id, parentFilename);",
      ],
      [
        /^(builtinModuleMap\[|defineLazyBuiltin\(builtinModuleMap, )'internal\/.*/gm,
        "",
      ],
    ],
  },
  {
    reason: "`require` spent a third of its time on the characters of paths.",
    // Only the time differs, so the case passes without this.
    test: "loader.mjs",
    file: `${source}/builtin/path.js`,
    replace: [
      [
        /^function normalizeString.*/m,
        `$& if (separator === '/') {
      const names = [];
      for (const name of path.split('/'))
        if (name !== '..') { if (name !== '' && name !== '.') names.push(name); }
        else if (names.length > 0 && names.at(-1) !== '..') names.pop();
        else if (allowAboveRoot) names.push(name);
      return names.join('/');
    }`,
      ],
    ],
  },
  {
    reason: "Upstream's copies of four npm packages hid those of the project.",
    test: "loader.mjs",
    file: `${source}/builtin/mod.rs`,
    replace: [
      [
        /\.with_module\("(base64-js|formdata-node|ieee754|web-streams-polyfill)"\)/g,
        "",
      ],
    ],
  },
  {
    reason:
      "The package undici ends the program when it is only loaded without `WebAssembly`, as cheerio does. It must fail when it connects.",
    test: "refusals.dhow.js",
    file: `${source}/builtin/module.js`,
    replace: [
      [
        "// Strip shebang",
        "if (filename.includes('/undici/')) source = source.replace('llhttpPromise.catch()', 'llhttpPromise.catch(() => {})');",
      ],
    ],
  },
  {
    reason:
      "A missing import must name its importer, and a comment may be in another encoding than UTF-8.",
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [
        /(impl Resolver for NodeModuleErrorResolver.*?Cannot find module '\{\}')/s,
        "$1 imported from {_base}",
      ],
      [
        /(fn read_module_source_or_throw.*?)(Err\(_\) => \{)/s,
        "$1 $2 if let Ok(bytes) = std::fs::read(source_path) { return Ok(String::from_utf8_lossy(&bytes).into()); }",
      ],
    ],
  },
  {
    reason:
      "Every `import` looked for its file again. Only `require` remembered what it had found in `node_modules`.",
    // Only the time differs, so the case passes without this.
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [
        /state\.depth > 0(?=\s+&& state\.cache_enabled)/g,
        '($& || normalized.contains("/node_modules/"))',
      ],
      [
        /state\.depth == 0(?= \|\| !state\.cache_enabled)/,
        '($& && !normalized.contains("/node_modules/"))',
      ],
    ],
  },
];
