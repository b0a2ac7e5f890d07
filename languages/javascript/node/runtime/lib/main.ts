// Runs `node FILE ARGUMENT…`.

import Module from "node:module";
import path from "node:path";

export async function run(): Promise<void> {
  process.chdir(process.env.PWD ?? "/");
  process.argv[1] = path.resolve(process.argv[1]);
  if (process.argv[1].endsWith(".mjs")) await import(process.argv[1]);
  else Module.runMain();
}
