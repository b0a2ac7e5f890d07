// Collects the licences of all that the runtime contains.

import fs from "node:fs";
import path from "node:path";
import { TARGET } from "./program.mjs";
import { CRATES } from "./sources.mjs";
import { below, run } from "./system.mjs";

/** @typedef {{ name: string, version: string, license: string | null, manifest_path: string }} Package */

/** Scripts and C files have their authors' notices in comments. */
const COMMENTED = [
  "wasm-rquickjs/skeleton/src/builtin",
  "deno_node/polyfills",
  "deno_node/ops/llhttp",
];

/**
 * @param {import("./sources.mjs").Sources} sources
 * @param {string} work
 * @param {NodeJS.ProcessEnv} env
 * @returns {string}
 */
export function licences(sources, work, env) {
  /** @type {{ packages: Package[] }} */
  const { packages } = JSON.parse(
    run(
      [
        "cargo",
        "metadata",
        "--locked",
        "--format-version=1",
        `--filter-platform=${TARGET}`,
      ],
      { cwd: work, env },
    ),
  );
  /** @type {Map<string, Set<string>>} */
  const owners = new Map();
  /** @type {(text: string, owner: string) => void} */
  const add = (text, owner) =>
    owners.set(text, (owners.get(text) ?? new Set()).add(owner));
  for (const { name, version, license, manifest_path } of packages) {
    const folder = path.dirname(manifest_path);
    if (!license || name === "node") continue;
    add(`SPDX-License-Identifier: ${license}`, `${name} ${version}`);
    for (const file of below(folder).filter((file) =>
      /(^|\/)(licen[cs]e|copying|copyright|notice)[^/]*$/i.test(file),
    ))
      add(fs.readFileSync(path.join(folder, file), "utf8").trim(), name);
  }
  for (const part of COMMENTED)
    for (const file of below(path.join(sources.folder, part)))
      for (const comment of String(sources.original(`${part}/${file}`)).match(
        /(^\/\/.*\n)+|^\/\*[\s\S]*?\*\//gm,
      ) ?? [])
        if (/copyright|licen[cs]e/i.test(comment)) add(comment.trim(), part);
  add(
    String(
      sources.original(
        "wasm-rquickjs/licenses/THIRD_PARTY_COMPONENT_LICENSES_P2.txt",
      ),
    ),
    "wasm-rquickjs",
  );
  add(
    fs.readFileSync(path.join(work, "node_modules/undici/LICENSE"), "utf8"),
    "undici",
  );
  const edited = Object.entries(CRATES).map(
    ([name, [version]]) => `${name} ${version}`,
  );
  return [
    `Dhow's Node.js runtime is under the Apache License 2.0. It contains modified parts of ${edited.join(", ")}.\n` +
      "They include QuickJS, Node.js and llhttp (Copyright Fedor Indutny), all under the MIT License, whose text is below.\n" +
      "Rust's standard library and wasi-libc are under the Apache License 2.0 or the MIT License.",
    ...[...owners].map(
      ([text, names]) => `===== ${[...names].join(", ")}\n\n${text}`,
    ),
  ].join("\n\n");
}
