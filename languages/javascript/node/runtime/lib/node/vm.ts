// Upstream's module makes a new context for each run, and copies the variables back and forth.

import {
  ERR_INVALID_ARG_TYPE,
  ERR_INVALID_ARG_VALUE,
} from "__wasm_rquickjs_builtin/internal/errors";
import {
  validateArray,
  validateInt32,
  validateObject,
  validateString,
} from "__wasm_rquickjs_builtin/internal/validators";
import { evaluate } from "../native/realm.js";
import { refused, unsupported } from "../unsupported.js";
import { Context } from "../vm/context.js";

type Options = {
  filename?: string;
  lineOffset?: number;
  timeout?: number;
  microtaskMode?: string;
  cachedData?: unknown;
  codeGeneration?: { strings?: boolean };
  contextCodeGeneration?: { strings?: boolean };
  importModuleDynamically?: unknown;
  parsingContext?: object;
  contextExtensions?: object[];
};

export const constants = Object.freeze({
  USE_MAIN_CONTEXT_DEFAULT_LOADER: Symbol(
    "vm_dynamic_import_main_context_default",
  ),
});

const contexts = new WeakMap<object, Context>();

export class Script {
  cachedDataRejected: boolean | undefined;
  #source: string;
  #file: string;
  #firstLine: number;

  constructor(source: unknown, given?: Options | string) {
    const options = checked(given);
    const { filename = "evalmachine.<anonymous>", lineOffset = 0 } = options;
    validateString(filename, "options.filename");
    validateInt32(lineOffset, "options.lineOffset");
    this.#source = `${source}`;
    this.#file = filename;
    this.#firstLine = Math.max(1, 1 + lineOffset);
    if (
      typeof options.importModuleDynamically === "function" &&
      /\bimport\s*\(/.test(this.#source)
    )
      throw unsupported("A function as `importModuleDynamically`");
    if (options.cachedData) this.cachedDataRejected = true;
    evaluate(undefined, this.#source, filename, this.#firstLine, false);
  }

  runInThisContext(options?: Options): unknown {
    checked(options);
    return evaluate(undefined, this.#source, this.#file, this.#firstLine, true);
  }

  runInContext(variables: object, options?: Options): unknown {
    const context = contextOf(variables);
    checked(options);
    return context.run(this.#source, this.#file, this.#firstLine);
  }

  runInNewContext(variables?: object, options?: Options): unknown {
    return this.runInContext(createContext(variables, options));
  }

  createCachedData(): never {
    throw unsupported("`script.createCachedData`");
  }
}

export function createContext(
  variables: object = {},
  options?: Options,
): object {
  if (isContext(variables)) return variables;
  checked(options);
  contexts.set(variables, new Context(variables));
  return variables;
}

export function isContext(variables: object): boolean {
  if (typeof variables !== "object" || variables === null)
    throw new ERR_INVALID_ARG_TYPE("object", "object", variables);
  return contexts.has(variables);
}

export function createScript(source: unknown, options?: Options): Script {
  return new Script(source, options);
}

export function runInThisContext(source: unknown, options?: Options): unknown {
  return new Script(source, options).runInThisContext();
}

export function runInContext(
  source: unknown,
  variables: object,
  options?: Options,
): unknown {
  contextOf(variables);
  return new Script(source, options).runInContext(variables);
}

export function runInNewContext(
  source: unknown,
  variables?: object,
  options?: Options,
): unknown {
  return new Script(source, options).runInNewContext(variables);
}

export function compileFunction(
  body: string,
  parameters: string[] = [],
  options: Options = {},
): unknown {
  validateString(body, "code");
  validateArray(parameters, "params");
  for (const name of parameters)
    if (!/^[\p{IDS}$_][\p{IDC}$]*$/u.test(name))
      throw new ERR_INVALID_ARG_VALUE("params", name);
  const { parsingContext, contextExtensions = [] } = checked(options);
  const scopes = contextExtensions.map((_, index) => `with (this[${index}]) `);
  const code = body.replace(/^#!/, "//");
  const script = new Script(
    `(function () { ${scopes.join("")}return function (${parameters.join(", ")}) {${code}\n} })`,
    { filename: "", ...options },
  );
  const make = parsingContext
    ? script.runInContext(parsingContext)
    : script.runInThisContext();
  return (make as () => unknown).call(contextExtensions);
}

export const measureMemory = refused("`vm.measureMemory`");

export default {
  Script,
  compileFunction,
  constants,
  createContext,
  createScript,
  isContext,
  measureMemory,
  runInContext,
  runInNewContext,
  runInThisContext,
};

function contextOf(variables: object): Context {
  if (isContext(variables)) return contexts.get(variables) as Context;
  throw new ERR_INVALID_ARG_TYPE("contextifiedObject", "vm.Context", variables);
}

/** Refuses the options that restrict a script. */
function checked(options: Options | string = {}): Options {
  if (typeof options === "string") return { filename: options };
  validateObject(options, "options");
  const { timeout, microtaskMode } = options;
  const generation = options.codeGeneration ?? options.contextCodeGeneration;
  if ((timeout ?? microtaskMode) !== undefined || generation?.strings === false)
    throw unsupported(
      "vm with `timeout`, `microtaskMode` or without code generation",
    );
  return options;
}
