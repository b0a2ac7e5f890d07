// Edits that connect upstream's modules to `lib/process`.

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow/process";

/** @type {import("../make/sources.mjs").Edit[]} */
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
      [
        /^const __nextTickQueue.*?(?=^let _umask)/ms,
        `import { nextTick as queueTick } from "${ours}/ticks";
         import { policy, uncaught, unhandled } from "${ours}/exit";
         process.nextTick = queueTick;
         globalThis.__wasm_rquickjs_handleUncaughtError = uncaught;`,
      ],
      [/(let )?_uncaughtExceptionCallback/g, "policy.capture"],
      [
        /if \(process.listenerCount\('unhandledRejection'\).*?(?=\} catch)/s,
        "unhandled(entry.reason, promise);",
      ],
    ],
  },
  {
    reason:
      "`process` must have the version whose modules it has, its named exports and `--disable-warning`.",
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
        "|| _defaultWarningOutputDisabled()",
        "$& || [obj.name, obj.code].some((it) => _hasExecArgvFlag('--disable-warning=' + it))",
      ],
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
        "$& if (mod.id === '.') throw { esmEntry: fileUrlForPath(resolvedFilename) };",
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
    replace: [[/import \{ _emitInit .*/, "const _emitInit = () => {};"]],
  },
  {
    reason:
      "A captured trace must begin with the caller, by which libraries find their user's file. Its frames need a prototype, and `vm` needs its hook.",
    test: "engine.js",
    file: `${builtin}/internal/errors.js`,
    replace: [
      [
        "= captureCallSites(targetObject, constructorOpt",
        "$& ?? captureStackTrace",
      ],
      [/^/, `import { CallSite } from "${ours}/frames";`],
      [/return (_makeCallSite\([^)]*\))/, "return new CallSite($1)"],
      ["function _dispatchPrepareStackTrace", "export $&"],
    ],
  },
];
