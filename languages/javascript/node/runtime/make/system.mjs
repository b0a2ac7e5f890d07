// Files and processes.

import { spawnSync } from "node:child_process";
import fs from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

/** The runtime's sources. */
export const HERE = fileURLToPath(new URL("..", import.meta.url));

/**
 * Returns the sorted, relative paths of all files below a folder.
 * @param {string} folder
 * @returns {string[]}
 */
export function below(folder) {
  return fs
    .readdirSync(folder, { withFileTypes: true })
    .flatMap((entry) =>
      entry.isDirectory()
        ? below(path.join(folder, entry.name)).map(
            (file) => `${entry.name}/${file}`,
          )
        : [entry.name],
    )
    .sort();
}

/**
 * Leaves a file alone if it has the content, because Cargo compares times.
 * @param {string} file
 * @param {string | Buffer} content
 */
export function update(file, content) {
  if (fs.existsSync(file) && fs.readFileSync(file).equals(Buffer.from(content)))
    return;
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.writeFileSync(file, content);
}

/**
 * Returns a command's output. Its messages go to the user.
 * @param {string[]} command
 * @param {import("node:child_process").SpawnSyncOptions} options
 * @returns {string}
 */
export function run([program, ...args], options) {
  const ran = spawnSync(program, args, {
    stdio: ["ignore", "pipe", "inherit"],
    maxBuffer: 1 << 28,
    ...options,
  });
  if (ran.status !== 0)
    throw new Error(
      `\`${program} ${args[0]}\` failed: ${ran.error?.message ?? ran.signal ?? `exit code ${ran.status}`}`,
    );
  return String(ran.stdout);
}
