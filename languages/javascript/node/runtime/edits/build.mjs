// Edits without which the runtime does not build or start.

const skeleton = "wasm-rquickjs/skeleton";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason:
      "The skeleton is a library here, and uses only published crates. Their bindings need no libclang.",
    file: `${skeleton}/Cargo.toml_`,
    replace: [
      [/^\[workspace\][\s\S]*?(?=^\[features\])/m, ""],
      [/^\[patch\.crates-io\][\s\S]*/m, ""],
      [/, "golem-websocket\?\/p\d"/g, ""],
      ['"dep:wit-bindgen", "dep:wit-bindgen-rt", ', ""],
      ['"bindgen", ', ""],
    ],
  },
  {
    reason:
      "The modules in JavaScript come from files of bytecode, instead of being parsed at each start.",
    file: `${skeleton}/src/builtin/mod.rs`,
    replace: [
      [
        /let builtin_loader = rquickjs[\s\S]*?(?=^})/m,
        "(native_loader, Default::default(), Default::default())",
      ],
      [
        /(?<=fn wire_builtins.*\n)[\s\S]*?(?=^})/m,
        `"import '__wasm_rquickjs_builtin/globals';".into()`,
      ],
    ],
  },
  {
    reason:
      "The engine's own `Math.random` is far cheaper. Upstream replaces it for snapshots, which we do not take.",
    file: `${skeleton}/src/internal/runtime_services.rs`,
    replace: [[/import \{ random_bytes as [\s\S]*?(?="#)/, ""]],
  },
  {
    reason:
      "The engine includes the files in `engine`, and Cargo must compile it again after a change.",
    file: "rquickjs-sys/build.rs",
    replace: [
      ["fn main() {", '$& println!("cargo:rerun-if-changed=quickjs");'],
      ["builder.file(out_dir.join(src));", "builder.include(src_dir); $&"],
    ],
  },
];
