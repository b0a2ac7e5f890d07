// Takes `fetch`, `WebSocket` and their classes from the npm package undici, as Node.js does.

import path from "node:path";

const FILES = [
  "fetch/index",
  "fetch/formdata",
  "fetch/headers",
  "fetch/request",
  "fetch/response",
  "websocket/events",
  "websocket/websocket",
];

/**
 * Returns a module whose default export takes the `require` for Node's modules and for undici's `global.js`.
 * That file leads to its HTTP client, which needs `WebAssembly`.
 * @param {import("./sources.mjs").Sources} sources
 * @param {import("./library.mjs").Esbuild} esbuild
 * @returns {string}
 */
export function undici(sources, esbuild) {
  const folder = path.resolve(sources.folder, "../node_modules/undici/lib");
  const { outputFiles } = esbuild.buildSync({
    stdin: {
      contents: `module.exports = {${FILES.map((file) => `...require("./web/${file}")`)}}`,
      resolveDir: folder,
    },
    absWorkingDir: folder,
    bundle: true,
    // The engine frees a `Response` at once, and undici would then cancel a body that the program still has.
    define: {
      __UNDICI_IS_NODE__: "true",
      "globalThis.FinalizationRegistry": "undefined",
    },
    external: ["./global.js"],
    keepNames: true,
    minifyWhitespace: true,
    lineLimit: 200,
    platform: "node",
    write: false,
  });
  return `export default function (require, module = {}) {${outputFiles[0].text}; return module.exports; }`;
}
