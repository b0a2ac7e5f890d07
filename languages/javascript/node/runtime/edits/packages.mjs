// Lets `lib/packages` replace native addons.

const source = "wasm-rquickjs/skeleton/src";

/** @type {import("../make/edit.mjs").Edit[]} */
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
        "mockEntry = _resolveRequireMock(id);",
        "mockEntry = addons.asMock(id, parentFilename, _resolveRequireMock);",
      ],
      [/new Error\("Native \.node modules.*/, "addons.addonError(filename);"],
      [
        /^function compileCjs\([^)]*\) \{/m,
        "$& source = addons.adaptSource(filename, source);",
      ],
    ],
  },
];
