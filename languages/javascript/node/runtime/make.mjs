// Builds the runtime. Usage: node make.mjs FOLDER

import fs from "node:fs";
import { cached } from "./find.mjs";

try {
  if (process.argv.length !== 3) throw new Error("usage: node make.mjs FOLDER");
  fs.cpSync(await cached(), process.argv[2], {
    recursive: true,
    force: false,
    errorOnExist: true,
  });
} catch (error) {
  console.error(`error: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}
