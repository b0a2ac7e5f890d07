// Reads the skeleton's tables of modules, which are Rust source.

const SOURCE = "wasm-rquickjs/skeleton/src";

/** The modules of features that `Cargo.toml.in` leaves out. */
const DISABLED = ["http", "node_http", "sqlite", "zlib"];

/** @typedef {import("./sources.mjs").Sources} Sources */

/**
 * Returns the source of each module. `exports` has the sources with a public module's exports.
 * @param {Sources} sources
 * @returns {Map<string, { source: string, exports?: string[] }>}
 */
export function modules(sources) {
  const table = new Map();
  const entry =
    /\.with_(syncable_)?module(?:_exports)?\(\s*"(.+?)",\s*(\w+::\w+_JS)(?:,\s*(\w+::\w+_JS))?/g;
  for (const [, isPublic, name, source, exports] of String(
    sources.original(`${SOURCE}/builtin/mod.rs`),
  ).matchAll(entry))
    if (
      !/golem|web_crypto|websocket|^(base64-js|formdata-node|ieee754|web-streams-polyfill)$/.test(
        name,
      )
    )
      table.set(name, {
        source: constant(sources, `builtin::${source}`),
        exports: isPublic && [
          constant(sources, `builtin::${exports ?? source}`),
        ],
      });
  for (const [, name, file] of sources
    .edited(`${SOURCE}/builtin/internal/mod.rs`)
    .matchAll(/"(.+?)",\s*include_str!\("(.+?)"/g))
    table.set(name, {
      source: sources.edited(`${SOURCE}/builtin/internal/${file}`),
    });
  return table;
}

/**
 * Returns the module that defines the globals.
 * @param {Sources} sources
 * @returns {string}
 */
export function globals(sources) {
  const parts =
    String(sources.original(`${SOURCE}/builtin/mod.rs`)).match(
      /\w+::WIRE_JS/g,
    ) ?? [];
  return [
    ...parts
      .filter(
        (name) =>
          !/^(base64|http|intl|module|structured_clone|web_crypto|websocket|worker_threads)::/.test(
            name,
          ),
      )
      .map((name) => constant(sources, `builtin::${name}`)),
    "import 'node:module'; import '__wasm_rquickjs_builtin/dhow/globals';",
    "globalThis.global = globalThis; delete globalThis.buffer;",
    constant(sources, "internal::module_loading::IMPORT_META_RESOLVE_JS"),
    constant(sources, "internal::module_loading::IMPORT_ATTRS_VALIDATE_JS"),
  ].join("\n");
}

/**
 * @param {Sources} sources
 * @param {string} item Such as `builtin::fs::FS_JS`.
 * @returns {string}
 */
function constant(sources, item) {
  const [folder, module, name] = item.split("::");
  const text = sources.edited(
    `${SOURCE}/${folder}/${module}${DISABLED.includes(module) ? "_disabled" : ""}.rs`,
  );
  const value = /\s*(?:include_str!\("(.+?)"\)|r#"([\s\S]*?)"#|"(.*)"|(\w+));/;
  const found = text.match(`const ${name}: &str =${value.source}`);
  if (!found) throw new Error(`wasm-rquickjs has no constant ${item}`);
  const [, file, raw, plain, other] = found;
  if (file) return sources.edited(`${SOURCE}/${folder}/${file}`);
  return raw ?? plain ?? constant(sources, `${folder}::${module}::${other}`);
}
