// The loaders of CommonJS and ES modules.

import assert from "node:assert/strict";
import fs from "node:fs";
import Module, { createRequire } from "node:module";
import os from "node:os";
import path from "node:path";

const store = "node_modules/.pnpm/a@1/node_modules";
const FILES = {
  "typed/package.json": '{ "type": "module" }',
  "typed/guard.js":
    "export default typeof module === 'object' ? module.exports : typeof require;",
  "banner.mjs":
    "globalThis.require = () => 1; export default require(); delete globalThis.require;",
  "line.mjs": "export default /line.mjs:(\\d+)/.exec(new Error().stack)[1];",
  "method.js":
    "const it = { async f() { await 1; } }; module.exports = typeof it.f;",
  "method.mjs": "export default { async f() { await 1; } };",
  "hooked.js": "module.exports = 1;",
  "node_modules/ieee754/index.js": "module.exports = 'own';",
  "own.mjs": "export { default } from 'ieee754';",
  "parent.cjs": "module.exports = !module.parent;",
  "latin1.mjs": Buffer.from("export default 1; // é", "latin1"),
  "null.mjs": "export default '\0';",
  "null.cjs": "module.exports = '\0';",
  "dynamic.cjs": "module.exports = import('a').then((it) => it.name);",
  [`${store}/a/package.json`]:
    '{ "exports": { "import": "./a.mjs", "require": "./a.js" } }',
  [`${store}/a/a.mjs`]: "export { name } from 'b';",
  [`${store}/a/a.js`]: "module.exports = require('b');",
  [`${store}/b/index.js`]: "exports.name = 'b';",
};

/** The ways in which compilers export `name` from CommonJS. */
const COMPILED = {
  esbuild: "Object.assign(exports, b); 0 && (module.exports = { name });",
  swc: "Object.assign(exports, b); 0 && __export(require('./b.cjs')) && 0;",
  babel: `var _exportNames = {};
    Object.keys(b).forEach(function (key) {
      if (key === "default" || key === "__esModule") return;
      if (Object.prototype.hasOwnProperty.call(_exportNames, key)) return;
      exports[key] = b[key];
    });`,
  rollup: `Object.keys(b).forEach(function (k) {
      if (k !== 'default' && !Object.prototype.hasOwnProperty.call(exports, k))
        Object.defineProperty(exports, k, { enumerable: true, get: function () { return b[k]; } });
    });`,
};

const folder = fs.mkdtempSync(`${os.tmpdir()}/loader-`);
process.chdir(folder);
for (const [file, source] of Object.entries(FILES)) {
  fs.mkdirSync(path.dirname(file), { recursive: true });
  await fs.promises.writeFile(file, source);
}
fs.symlinkSync(`../${store}/a`, "node_modules/a");

for (const [file, expected] of [
  ["typed/guard.js", "undefined"],
  ["banner.mjs", 1],
  ["line.mjs", "1"],
  ["method.js", "function"],
  ["own.mjs", "own"],
  ["parent.cjs", true],
  ["latin1.mjs", 1],
  ["null.mjs", "\0"],
  ["null.cjs", "\0"],
  ["dynamic.cjs", "b"],
])
  assert.equal(
    await (await import(`${folder}/${file}`)).default,
    expected,
    file,
  );

fs.writeFileSync("b.cjs", "exports.name = 'b';");
for (const [tool, source] of Object.entries(COMPILED)) {
  fs.writeFileSync(`${tool}.cjs`, `var b = require('./b.cjs');\n${source}`);
  assert.equal((await import(`${folder}/${tool}.cjs`)).name, "b", tool);
}

const load = createRequire(`${folder}/`);
assert.equal(load("a").name, "b");
assert.throws(() => load("b"), { code: "MODULE_NOT_FOUND" });
if (process.features.require_module) assert(load("./method.mjs").default.f);

const {
  _resolveFilename: resolve,
  _extensions: { ".js": compile },
} = Module;
Module._resolveFilename = (name, ...rest) =>
  resolve(name.replace("@", folder), ...rest);
Module._extensions[".js"] = (...args) => compile(...args);
assert.equal(load("@/hooked"), 1);

fs.rmSync(folder, { recursive: true });
console.log("ok");
