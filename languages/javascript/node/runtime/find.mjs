// Finds the runtime: that of a release, or else one that is built once for all projects.

import { createHash } from "node:crypto";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { below, HERE } from "./make/system.mjs";

export const CACHE = path.resolve(
  process.env.XDG_CACHE_HOME || path.join(os.homedir(), ".cache"),
  "dhow/node",
);

/** The file of a runtime that has the digest of its sources. */
const STAMP = "usr/lib/node/sources";

/** @returns {Promise<string>} The runtime's folder. */
export async function runtime() {
  const given = process.env.DHOW_NODE_RUNTIME;
  if (!given) return cached();
  const missing = ["app.wasm", "usr/lib/node/index"].find(
    (file) => !fs.existsSync(path.join(given, file)),
  );
  if (missing)
    throw new Error(
      `the Node.js runtime in ${given} has no ${missing}\nhint: correct DHOW_NODE_RUNTIME, or install Dhow again`,
    );
  const stamp = path.join(given, STAMP);
  if (fs.existsSync(stamp) && fs.readFileSync(stamp, "utf8") !== digest())
    console.error(
      `warning: the Node.js runtime in ${given} belongs to another version of Dhow`,
    );
  return path.resolve(given);
}

/** @returns {Promise<string>} */
export async function cached() {
  const sources = digest();
  const folder = path.join(CACHE, `runtime-${sources}`);
  if (fs.existsSync(path.join(folder, STAMP))) return folder;
  const { build, exclusively } = await import("./make/build.mjs");
  await exclusively(path.join(CACHE, "builders"), async () => {
    if (fs.existsSync(path.join(folder, STAMP))) return;
    fs.rmSync(folder, { recursive: true, force: true });
    await build(path.join(CACHE, "build"), folder);
    fs.writeFileSync(path.join(folder, STAMP), sources);
  });
  return folder;
}

/** @returns {string} */
function digest() {
  const hash = createHash("sha256");
  for (const file of below(HERE))
    hash.update(`\0${file}\0`).update(fs.readFileSync(path.join(HERE, file)));
  return hash.digest("hex").slice(0, 16);
}
