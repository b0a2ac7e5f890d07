// The steps of the runtime's build.

import fs from "node:fs";
import path from "node:path";
import { setTimeout } from "node:timers/promises";
import * as library from "./library.mjs";
import { licences } from "./licences.mjs";
import { compile, prepare, toolchain } from "./program.mjs";
import { Sources } from "./sources.mjs";
import { update } from "./system.mjs";

/**
 * @param {string} work Keeps what the next build can reuse.
 * @param {string} out
 * @returns {Promise<void>}
 */
export async function build(work, out) {
  const env = toolchain();
  console.error(
    `Building the Node.js runtime, once for all projects, in ${work}. This takes several minutes.`,
  );
  console.error("[1/3] Downloading its sources");
  const sources = await Sources.fetch(work);
  const modules = library.collect(sources, library.installEsbuild(work));
  console.error("[2/3] Compiling the engine");
  prepare(sources, work);
  const { program, compiler } = compile(work, env);
  console.error("[3/3] Compiling the built-in modules");
  library.write(modules, compiler, path.join(out, "usr/lib/node"));
  update(path.join(out, "app.wasm"), fs.readFileSync(program));
  update(
    path.join(out, "usr/lib/node/LICENSES.txt"),
    licences(sources, work, env),
  );
}

/**
 * Runs a task while no other process does. Node.js has no file locks, so each process that wants its turn creates a
 * file, and withdraws if it sees that of another living one.
 * @param {string} folder
 * @param {() => Promise<void>} task
 * @returns {Promise<void>}
 */
export async function exclusively(folder, task) {
  const own = path.join(folder, String(process.pid));
  for (let turn = 0; ; turn++) {
    update(own, "");
    try {
      const other = fs
        .readdirSync(folder)
        .find(
          (name) =>
            Number(name) !== process.pid && isAlive(path.join(folder, name)),
        );
      if (!other) return await task();
      if (turn === 1)
        console.error(
          `Waiting for process ${other} to build the Node.js runtime. If it does not, remove ${folder}.`,
        );
    } finally {
      fs.rmSync(own, { force: true });
    }
    await setTimeout(Math.random() * 1000);
  }
}

/**
 * Removes the file of a process that has ended.
 * @param {string} file
 * @returns {boolean}
 */
function isAlive(file) {
  try {
    return process.kill(Number(path.basename(file)), 0);
  } catch {
    fs.rmSync(file, { force: true });
    return false;
  }
}
