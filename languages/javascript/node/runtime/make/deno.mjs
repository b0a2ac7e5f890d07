// Takes ports of Node's own modules from the crate deno_node. A module in `lib` imports one as `ext:deno_node/FILE`.

import fs from "node:fs";
import path from "node:path";

const PRIVATE = "__wasm_rquickjs_builtin";
const PREFIX = "ext:deno_node/";
const FOLDER = "deno_node/polyfills";

/** The start of a port that is a script, not a module. */
const SCRIPT = /^\(function \(\) \{/m;

/** The modules that are loaded only when a port uses them. */
const LAZY = [
  "ext:deno_node/internal/streams/duplexify.js",
  "node:assert",
  "node:tls",
];

/** Frequent calls of primordials. They become calls of methods, which an interpreter runs faster. */
const FREQUENT =
  /\b(?:Array|Function|RegExp|String)Prototype(Apply|Bind|Call|CharCodeAt|Push|Shift|Test|ToLowerCase)\(\s*([\w.]+)\s*(?:,|(?=\)))/g;

/**
 * Our modules, and the modules of Deno that each stands for. All others are taken from the crate.
 * @type {Record<string, string[]>}
 */
const SUBSTITUTES = {
  "node:async_hooks": ["async_hooks.ts"],
  "node:buffer": ["internal/buffer.mjs"],
  "node:diagnostics_channel": ["diagnostics_channel.js"],
  "node:events": ["_events.mjs"],
  "node:querystring": ["querystring.js"],
  "node:string_decoder": ["string_decoder.ts"],
  "/url": ["internal/url.ts", "ext:deno_web/00_url.js"],
  "/url_native": ["internal/idna.ts"],
  "node:stream/web": ["stream/web.js"],
  "ext:deno_node/stream.ts": ["node:stream"],
  "ext:deno_node/stream/promises.js": ["node:stream/promises"],
  "/dhow/zlib": ["_zlib_binding.mjs"],
  "node:util": ["util.ts"],
  "/internal/util/inspect": ["internal/util/inspect.mjs"],
  "/internal/errors": ["internal/hide_stack_frames.ts"],
  "/internal/util": ["internal/util.mjs"],
  "/internal/util/debuglog": ["internal/util/debuglog.ts"],
  "/internal/util/types": ["internal/util/types.ts"],
  "/blocklist": ["internal/blocklist.mjs"],
  "/dhow/deno/core": [
    "ext:core/mod.js",
    "ext:core/ops",
    "ext:deno_web/03_abort_signal.js",
    "ext:deno_web/09_file.js",
    "_next_tick.ts",
    "_util/os.ts",
    "assert.ts",
    "internal/timers.mjs",
    "node:timers",
  ],
  "/dhow/deno/inactive": [
    "ext:deno_telemetry/telemetry.ts",
    "ext:deno_telemetry/util.ts",
    "internal/async_hooks.ts",
    "internal/event_target.mjs",
    "internal/http/address_override.js",
    "internal/process/active_resources.ts",
    "internal_binding/_libuv_winerror.ts",
    "internal_binding/cares_wrap.ts",
    "internal_binding/handle_wrap.ts",
    "internal_binding/node_file.ts",
    "node:cluster",
    "perf_hooks.js",
  ],
  "/dhow/deno/errno": ["_utils.ts"],
  "/dhow/net/parser": ["internal_binding/http_parser.ts"],
  "/dhow/net/pipe": [
    "internal_binding/pipe_wrap.ts",
    "internal_binding/util.ts",
  ],
  "/dhow/net/tcp": [
    "internal_binding/stream_wrap.ts",
    "internal_binding/tcp_wrap.ts",
  ],
};

/**
 * Adds the ports that the modules import, directly or not.
 * @param {Map<string, { source: string }>} modules
 * @param {import("./sources.mjs").Sources} sources
 * @param {import("./library.mjs").Esbuild} esbuild
 */
export function addPorts(modules, sources, esbuild) {
  modules.set(`${PRIVATE}/blocklist`, {
    source: sources.edited("wasm-rquickjs/skeleton/src/builtin/net.js"),
  });
  modules.set(`${PRIVATE}/internal/streams/duplex`, {
    source: `export { Duplex as default } from "node:stream";`,
  });
  // The loop also visits the modules that it adds.
  for (const module of modules.values())
    module.source = module.source.replace(
      /"ext:deno_node\/(.+?)"/g,
      (_, file) => {
        const name = `${PRIVATE}/deno/${file.replace(/\.\w+$/, "")}`;
        if (!modules.has(name))
          modules.set(name, { source: convert(file, sources, esbuild) });
        return `"${name}"`;
      },
    );
}

/**
 * Returns a port as an ES module. The value of a script becomes its default export.
 * @param {string} file
 * @param {import("./sources.mjs").Sources} sources
 * @param {import("./library.mjs").Esbuild} esbuild
 * @returns {string}
 */
function convert(file, sources, esbuild) {
  /** @type {string[]} */
  const imports = [];
  /** @param {string} specifier */
  const load = (specifier) => {
    const [to, name] = [resolve(specifier, sources), `$${imports.length}`];
    const script =
      to.startsWith(PREFIX) &&
      SCRIPT.test(String(sources.original(to.replace(PREFIX, `${FOLDER}/`))));
    imports.push(`import ${script ? "" : "* as "}${name} from "${to}";`);
    return name;
  };
  const text = sources
    .edited(`${FOLDER}/${file}`)
    .replace(SCRIPT, "export default $&");
  const code = esbuild
    .transformSync(text, { loader: "ts", sourcefile: file, target: "es2023" })
    .code.replace(
      /(?<=(?:from|^import) ")(?:ext|node):.+?(?=")/gm,
      (specifier) => resolve(specifier, sources),
    )
    // The traces for `NODE_DEBUG` cost time even while they are off.
    .replace(/^ +(?=debug\()/gm, "$&false && ")
    // Streams read their flags all the time, and the engine finds a name faster than a symbol.
    .replace(/(\?\.)?\[kState\]/g, (_, optional = ".") => `${optional}_flags`)
    .replace(/\b__bootstrap\b/g, () => load("ext:core/mod.js"))
    .replace(/core\.loadExtScript\(\s*"(.+?)"\s*\)/g, (_, specifier) =>
      load(specifier),
    )
    .replace(/core\.createLazyLoader\(\s*"(.+?)"\s*\)/g, (call, specifier) =>
      LAZY.includes(specifier) ? call : `(() => ${load(specifier)})`,
    )
    .replace(
      FREQUENT,
      (_, method, object) =>
        `${object}.${method[0].toLowerCase()}${method.slice(1)}(`,
    );
  return imports.join("") + code;
}

/**
 * @param {string} specifier
 * @param {import("./sources.mjs").Sources} sources
 * @returns {string}
 */
function resolve(specifier, sources) {
  const name = specifier.replace(PREFIX, "");
  const substitute = Object.keys(SUBSTITUTES).find((it) =>
    SUBSTITUTES[it].includes(name),
  );
  if (substitute) return substitute.replace(/^\//, `${PRIVATE}/`);
  if (name.startsWith("node:_stream_"))
    return `${PREFIX}internal/streams/${name.slice("node:_stream_".length)}_esm.js`;
  if (!name.startsWith("node:_")) return specifier;
  const stem = name.slice("node:".length);
  return `${PREFIX}${stem}.${fs.existsSync(path.join(sources.folder, FOLDER, `${stem}.js`)) ? "js" : "ts"}`;
}
