// The loaders of CommonJS and ES modules.

import { hooks } from "../make/edit.mjs";

const source = "wasm-rquickjs/skeleton/src";

/** @type {import("../make/edit.mjs").Edit[]} */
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
        "!crate::hooks::is_commonjs(&ctx, &source)",
      ],
    ],
  },
  {
    reason:
      "`import { name }` did not find the names in CommonJS from esbuild, SWC, Babel or Rollup, such as the AWS SDK.",
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [/(?<=if )is_statement_boundary\(source, after_(object|call)\)/g, "true"],
      [/(?<=if )target != "exports"(?= \{)/, "target.is_empty()"],
      [
        "parse_direct_exports_reexport_assignment(source, body_start, binding, key)",
        "$&.or(parse_define_property_reexport(source, body_start, binding, key))",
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
      hooks("loader"),
      [": require(filename);", ": Module._load(filename, undefined, false);"],
      ["= markRequireEsmGraph(esmIdentity)", "= []"],
      [
        /(?<=isMainModuleOverride \|\| )isMainEntryFilename\(/,
        "dhow.isEntry(currentModuleCache(), isMainEntryFilename, ",
      ],
      [
        "const filename = toCjsCanonicalFilename(resolvedFilename, isMainModule)",
        "const filename = dhow.canonical(currentModuleCache(), toCjsCanonicalFilename, resolvedFilename, isMainModule)",
      ],
      [
        "source = stripV8OptimizationIntrinsics(source);",
        String.raw`source = source.replaceAll('\0', '\\x00');`,
      ],
      [/(const strippedImportAttributes = )([\w.]+)\(/, "$1dhow.prepare($2, "],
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
        "id = dhow.redirect(Module, moduleResolveFilename, id, parentModule, isMain); $&",
      ],
      [/parentLookupPaths,(?=\s+preparedTypeScriptGraph,\s+\} = context)/, ""],
      [
        "// Relative or absolute file paths",
        "const parentLookupPaths = dhow.lookupPaths(id, parentModule, globalPaths);",
      ],
      [
        /(?<=function resolve\(id, options\) \{\s+return )resolveForRequire\(/,
        "dhow.resolve(Module, parentModule, resolveForRequire, ",
      ],
      [
        "_defaultJs(mod, filename) {",
        "$& dhow.loadScript(mod, filename, getPackageScopeInfo, requireEsmWithCacheGuard);",
      ],
      ["_defaultJson(mod, filename) {", "$& dhow.loadJson(mod, filename);"],
      [/$/, "dhow.addLoad(Module, findLongestRegisteredExtension);"],
      [
        "const dir = pathModule.dirname(filepath);",
        "filepath = dhow.asFile(filepath); $&",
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
      hooks("path"),
      [/$/, ";normalizeString = dhow.splittingAtSlashes(normalizeString);"],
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
      "A missing import must name its importer, and a comment may be in another encoding than UTF-8. An imported bcryptjs gets the native hash function too.",
    test: "loader.mjs",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [
        /(impl Resolver for NodeModuleErrorResolver.*?Cannot find module '\{\}')/s,
        "$1 imported from {_base}",
      ],
      [
        /std::fs::read_to_string\(source_path\)(?= \{)/,
        "crate::hooks::read_module(ctx, source_path)",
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
        "crate::hooks::may_cache($&, &normalized)",
      ],
      [
        /state\.depth == 0(?= \|\| !state\.cache_enabled)/,
        "!crate::hooks::may_cache(state.depth > 0, &normalized)",
      ],
    ],
  },
];
