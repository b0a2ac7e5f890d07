// Lets `lib/packages` replace native addons.

const source = "wasm-rquickjs/skeleton/src";

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "A package gets the replacement of its addon, or an error that names it.",
    test: "packages.dhow.js",
    file: `${source}/builtin/module.js`,
    replace: [
      [
        /^/,
        "import * as addons from '__wasm_rquickjs_builtin/dhow/packages/addons';",
      ],
      [
        "// Check module mock registry",
        "const addon = addons.substitute(id, parentFilename); if (addon) return addon;",
      ],
      [/new Error\("Native \.node modules.*/, "addons.addonError(filename);"],
      [
        /^function compileCjs\([^)]*\) \{/m,
        "$& source = addons.adaptSource(filename, source);",
      ],
    ],
  },
  {
    reason: "An imported bcryptjs gets the native hash function too.",
    test: "packages.dhow.js",
    file: `${source}/internal/module_loading.rs`,
    replace: [
      [
        "match std::fs::read_to_string(source_path) {",
        `$& Ok(source) if source_path.contains("/bcryptjs/") =>
          ctx.globals().get::<_, rquickjs::Function>("__dhow_adapt_source")?.call((source_path, source)),`,
      ],
    ],
  },
];
