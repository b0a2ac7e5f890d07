// Exports the project's commands as `wasi:cli/run`.

import { getArguments } from "wasi:cli/environment@0.2.10";
import { beginRequest, endRequest, hooks, idle } from "../dhow/loop.js";
import { process } from "./process.js";
import { trackRejections } from "./rejections.js";
import type { Program } from "./server.js";

/** The programs that may precede a command's file. */
const LAUNCHERS = ["node", "npx", "tsx", "bun"];
/** A shell's status for an unknown command. */
const NOT_FOUND = 127;
/** Node.js's status for a top-level `await` that never settles. */
const UNSETTLED = 13;

export function commands(programs: Record<string, Program>): {
  run(): Promise<void>;
} {
  return {
    async run() {
      beginRequest();
      const words = Array.from(getArguments());
      const at = words.findIndex((word) => !LAUNCHERS.includes(word));
      const file = words[at]?.replace(/^\.\//, "");
      if (!Object.hasOwn(programs, file)) {
        const known = Object.keys(programs).map((name) => `\`node ${name}\``);
        fail(
          `unknown command \`${words.join(" ")}\`: this image has ${known.join(", ") || "none"}\n` +
            "hint: add the file to `commands` under `[app]` in dhow.toml, or remove the container's `command` to serve HTTP",
          NOT_FOUND,
        );
      }
      process.argv = ["node", ...words.slice(at)];
      hooks.uncaught = fail;
      trackRejections(fail);
      let isSettled = false;
      programs[file]().then(() => {
        isSettled = true;
      }, fail);
      await idle({ timers: true });
      if (!isSettled) fail("a top-level `await` never settled", UNSETTLED);
      endRequest();
      process.exit();
    },
  };
}

function fail(error: unknown, status = 1): never {
  console.error(error);
  return process.exit(status);
}
