// Edits that connect upstream's modules to `lib/process`.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow/process";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason: "Upstream's timers are separate tasks, which run in any order.",
    test: "process.js",
    file: `${builtin}/timeout.js`,
    replace: [[/^.+/s, `export * from "${ours}/timers";`]],
  },
  {
    reason:
      "Ticks must keep their context, and an uncaught error must end the program.",
    test: "process.js",
    file: `${builtin}/process.js`,
    replace: [
      hooks("process"),
      [
        /^const __nextTickQueue.*?(?=^let _umask)/ms,
        "process.nextTick = dhow.nextTick; globalThis.__wasm_rquickjs_handleUncaughtError = dhow.uncaught;",
      ],
      [/(let )?_uncaughtExceptionCallback/g, "dhow.policy.capture"],
      [
        /if \(process.listenerCount\('unhandledRejection'\).*?(?=\} catch)/s,
        "dhow.unhandled(entry.reason, promise);",
      ],
    ],
  },
  {
    reason:
      "`process` must have the version whose modules it has, its named exports and `--disable-warning`. `TZ` selects the local time zone, also when the program sets it.",
    test: "process.js",
    file: `${builtin}/process.js`,
    replace: [
      [/22\.0\.0/g, "22.14.0"],
      [
        "export default process;",
        "$& export var getActiveResourcesInfo, getBuiltinModule, loadEnvFile, resourceUsage;",
      ],
      ["process._kill(pid, sigNum);", "$& return true;"],
      [
        /(?<=\|\| )_defaultWarningOutputDisabled\(\)/,
        "dhow.isSilenced(obj, $&, _hasExecArgvFlag)",
      ],
      [
        "target[key] = String(value);",
        "dhow.noteVariable(key, String(value)); $&",
      ],
      ["delete target[key];", "dhow.noteVariable(key); $&"],
    ],
  },
  {
    reason:
      "An entry that is an ES module is imported instead of required, because it may have a top-level `await`.",
    test: "context.mjs",
    file: `${builtin}/module.js`,
    replace: [
      [
        /^function requireEsmWithCacheGuard.*/m,
        "$& dhow.divertEntry(mod, resolvedFilename, fileUrlForPath);",
      ],
    ],
  },
  {
    reason: "`timers.promises` must be that module.",
    test: "process.js",
    file: `${builtin}/timers.js`,
    replace: [
      [
        /export const promises.*/,
        "import promises from 'node:timers/promises'; export { promises };",
      ],
    ],
  },
  {
    reason: "There are no async hooks to notify.",
    test: "context.mjs",
    file: `${builtin}/worker_threads.js`,
    replace: [[/import \{ _emitInit .*|_emitInit\(.*/g, ""]],
  },
  {
    reason:
      "A captured trace must begin with the caller, by which libraries find their user's file. Its frames need a prototype, and `vm` needs its hook.",
    test: "engine.js",
    file: `${builtin}/internal/errors.js`,
    replace: [
      [
        "= captureCallSites(targetObject, constructorOpt",
        "= captureCallSites(targetObject, boundary(constructorOpt, captureStackTrace)",
      ],
      [/^/, `import { boundary, CallSite } from "${ours}/frames";`],
      [/return (_makeCallSite\([^)]*\))/, "return new CallSite($1)"],
      ["function _dispatchPrepareStackTrace", "export $&"],
    ],
  },
];
