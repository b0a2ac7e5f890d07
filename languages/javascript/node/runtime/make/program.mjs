// Builds the program `node`, and the compiler of its bytecode.

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { below, HERE, run, update } from "./system.mjs";

export const TARGET = "wasm32-wasip2";
const RUST_MINOR = 100;

/** The parts of crates that are compiled. */
const COMPILED = [
  "deno_node/ops/llhttp",
  "rquickjs-sys",
  "wasm-rquickjs/skeleton",
];

/**
 * Writes Cargo's workspace.
 * @param {import("./sources.mjs").Sources} sources
 * @param {string} work
 */
export function prepare(sources, work) {
  /** @type {Map<string, string | Buffer>} */
  const files = new Map();
  for (const part of COMPILED)
    for (const file of below(path.join(sources.folder, part)).map(
      (file) => `${part}/${file}`,
    ))
      files.set(
        `crates/${file.replace(/_$/, "")}`,
        /\.(rs|c|h|toml_)$/.test(file)
          ? sources.edited(file)
          : sources.original(file),
      );
  for (const file of below(HERE).filter((file) =>
    /\.(rs|c|h|wit|in|toml|lock)$/.test(file),
  ))
    files.set(
      file
        .replace(/\.in$/, "")
        .replace(/^engine\//, "crates/rquickjs-sys/quickjs/dhow/")
        .replace(/^skeleton\//, "crates/wasm-rquickjs/skeleton/src/"),
      fs.readFileSync(path.join(HERE, file)),
    );
  for (const [file, content] of files) update(path.join(work, file), content);
}

/**
 * Checks the tools, and returns Cargo's environment.
 * @returns {NodeJS.ProcessEnv}
 */
export function toolchain() {
  const found = spawnSync(
    "rustc",
    ["--print=target-libdir", `--target=${TARGET}`],
    { cwd: "/" },
  );
  if (!fs.existsSync(String(found.stdout).trim()))
    throw new Error(
      `building the Node.js runtime needs Rust for WASI\nhint: install it from https://rustup.rs, and run \`rustup target add ${TARGET}\``,
    );
  const version = run(["rustc", "--version"], { cwd: "/" }).split(" ")[1];
  if (Number(version.split(".")[1]) < RUST_MINOR)
    throw new Error(
      `building the Node.js runtime needs Rust 1.${RUST_MINOR}, not ${version}\nhint: run \`rustup update\``,
    );
  const sysroot = process.env.WASI_SYSROOT
    ? [`--sysroot=${process.env.WASI_SYSROOT}`]
    : [];
  const probe = [
    `--target=${TARGET}`,
    ...sysroot,
    "-fsyntax-only",
    "-include",
    "wasi/libc.h",
    "-xc",
    "-",
  ];
  const clang = [
    path.resolve(process.env.WASI_SDK_PATH ?? "/opt/wasi-sdk", "bin/clang"),
    "clang",
  ].find((program) => spawnSync(program, probe).status === 0);
  if (!clang)
    throw new Error(
      "building the Node.js runtime needs a C compiler for WASI\nhint: unpack the WASI SDK " +
        "(https://github.com/WebAssembly/wasi-sdk/releases) and set WASI_SDK_PATH to its folder; on Debian 13, " +
        "`sudo apt install clang wasi-libc` is enough",
    );
  // All projects share the result, so one project's settings must not shape it.
  const inherited = Object.entries(process.env).filter(
    ([name]) => !/^CARGO_(PROFILE|BUILD_TARGET)|RUSTFLAGS$|^CFLAGS$/.test(name),
  );
  return {
    ...Object.fromEntries(inherited),
    // The messages of panics would put the home folder into every image.
    CARGO_ENCODED_RUSTFLAGS: `--remap-path-prefix=${os.homedir()}=~`,
    CARGO_TARGET_DIR: "target",
    CC_wasm32_wasip2: clang,
    RQUICKJS_SYS_NO_WASI_SDK: "1",
  };
}

/**
 * @param {string} work
 * @param {NodeJS.ProcessEnv} env
 * @returns {{ program: string, compiler: string }}
 */
export function compile(work, env) {
  run(["cargo", "build", "--locked", "--release", `--target=${TARGET}`], {
    cwd: work,
    env,
  });
  run(["cargo", "build", "--locked", "--package=bytecode"], { cwd: work, env });
  return {
    program: path.join(work, "target", TARGET, "release/node.wasm"),
    compiler: path.join(work, "target/debug/bytecode"),
  };
}
