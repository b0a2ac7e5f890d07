// The published crates whose files we take, and our edits of them.

import { createHash } from "node:crypto";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { apply, check } from "./edit.mjs";
import { below, HERE, run } from "./system.mjs";

/** The version and the SHA-256 digest of each. `Cargo.lock.in` pins all other crates. */
export const CRATES = {
  deno_node: [
    "0.198.0",
    "6f52b9400885bfe667374419db2d0193909637b7b08262dd4ff9144c45b955a5",
  ],
  "rquickjs-sys": [
    "0.14.0",
    "cee271d0eeba64f0915b846cb7ae02e16faf3dfdffdca91731101d9d30fe3423",
  ],
  "wasm-rquickjs": [
    "0.4.14",
    "29216875b0cb88b95f03503ebcf9402e3a2b8926242761e277dbf02379b5289d",
  ],
};

export class Sources {
  /** @type {import("./edit.mjs").Edit[]} */
  edits = [];

  /** @param {string} folder */
  constructor(folder) {
    this.folder = folder;
  }

  /**
   * @param {string} work
   * @returns {Promise<Sources>}
   */
  static async fetch(work) {
    const sources = new Sources(path.join(work, "published"));
    for (const [name, [version, digest]] of Object.entries(CRATES))
      unpack(name, version, digest, sources.folder);
    for (const file of below(path.join(HERE, "edits")))
      sources.edits.push(...(await import(`../edits/${file}`)).default);
    sources.edits.forEach(check);
    // An edit of a misspelled file would otherwise do nothing.
    for (const { file } of sources.edits)
      fs.accessSync(path.join(sources.folder, file));
    return sources;
  }

  /**
   * @param {string} file
   * @returns {Buffer}
   */
  original(file) {
    return fs.readFileSync(path.join(this.folder, file));
  }

  /**
   * @param {string} file
   * @returns {string}
   */
  edited(file) {
    return this.edits
      .filter((edit) => edit.file === file)
      .reduce(apply, String(this.original(file)));
  }
}

/**
 * Cargo downloads the crate, so that the user's mirror and proxy apply.
 * @param {string} name
 * @param {string} version
 * @param {string} digest
 * @param {string} parent
 */
function unpack(name, version, digest, parent) {
  const cwd = path.join(parent, name);
  const stamp = path.join(cwd, `.${digest}`);
  if (fs.existsSync(stamp)) return;
  fs.rmSync(cwd, { recursive: true, force: true });
  fs.mkdirSync(cwd, { recursive: true });
  // Outside any workspace, whose own version of the crate would count.
  run(
    ["cargo", "info", "--quiet", "--registry=crates-io", `${name}@${version}`],
    { cwd: path.parse(cwd).root },
  );
  const cache = path.join(
    process.env.CARGO_HOME ?? path.join(os.homedir(), ".cargo"),
    "registry/cache",
  );
  const archive = fs
    .readdirSync(cache)
    .map((registry) => path.join(cache, registry, `${name}-${version}.crate`))
    .find(
      (file) =>
        fs.existsSync(file) &&
        createHash("sha256").update(fs.readFileSync(file)).digest("hex") ===
          digest,
    );
  if (!archive)
    throw new Error(
      `${cache} has no ${name}-${version}.crate with the digest ${digest}\nhint: remove that file, and check Cargo's mirror`,
    );
  run(["tar", "-xzf", archive, "--strip-components=1"], { cwd });
  fs.writeFileSync(stamp, "");
}
