// Runs the program's first module. A function here returns a promise if that is an ES module.

import Module from "node:module";
import path from "node:path";
import { write } from "../native/engine.js";
import { uncaught } from "./exit.js";
import { hooks } from "./loop.js";

type Started = Promise<unknown> | undefined;

const UNSETTLED_AWAIT = 13;

export function withImports(names: string[], start: () => Started): void {
  const started = names.length === 0 ? start() : importAll(names).then(start);
  if (!started) return;
  let isSettled = false;
  hooks.onEnd = () => {
    if (isSettled || process.exitCode !== undefined) return;
    write(2, "Warning: Detected unsettled top-level await\n");
    process.exitCode = UNSETTLED_AWAIT;
  };
  started.catch(uncaught).then(() => {
    isSettled = true;
  });
}

export function runFile(): Started {
  try {
    Module.runMain();
  } catch (error) {
    // The loader knows the file's format; see `edits/process.mjs`.
    const url = (error as { esmEntry?: string } | undefined)?.esmEntry;
    if (!url) throw error;
    process.mainModule = undefined;
    return import(url);
  }
}

export function runSource(source: string, print: boolean): Started {
  for (const name of Module.builtinModules.filter(
    (name) => /^[a-z]\w+$/.test(name) && !(name in globalThis),
  ))
    Object.defineProperty(globalThis, name, {
      configurable: true,
      get: () => process.getBuiltinModule(name),
      set: (value) =>
        Object.defineProperty(globalThis, name, { value, writable: true }),
    });
  if (print)
    console.log(evaluate(`module.exports = eval(${JSON.stringify(source)})`));
  else evaluate(source);
  return undefined;
}

async function importAll(names: string[]): Promise<void> {
  for (const name of names)
    await evaluate(`module.exports = import(${JSON.stringify(name)})`);
}

/** Runs CommonJS code as a module in the working directory, and returns its exports. */
function evaluate(source: string): unknown {
  const module = new Module("[eval]") as Module & {
    _compile(source: string, file: string): void;
  };
  module.filename = path.resolve("[eval]");
  module.paths = Reflect.get(Module, "_nodeModulePaths")(process.cwd());
  module._compile(source, module.filename);
  return module.exports;
}
