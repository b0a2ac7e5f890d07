// A WebAssembly program cannot start another. Upstream's module imitates some commands.

import { refused } from "../unsupported.js";

const NAMES = [
  "ChildProcess",
  "exec",
  "execFile",
  "execFileSync",
  "execSync",
  "fork",
  "spawn",
  "spawnSync",
];

const all = Object.fromEntries(
  NAMES.map((name) => [
    name,
    refused(
      `child_process.${name}`,
      "run the other program as a Job or in its own container",
    ),
  ]),
);

export const {
  ChildProcess,
  exec,
  execFile,
  execFileSync,
  execSync,
  fork,
  spawn,
  spawnSync,
} = all;
export default all;
