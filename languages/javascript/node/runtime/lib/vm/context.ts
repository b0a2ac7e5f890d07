// A context of `vm`. Its global variables are the properties of the program's object, for as long as either lives.

import { _dispatchPrepareStackTrace } from "__wasm_rquickjs_builtin/internal/errors";
import { create, evaluate, type Scope } from "../native/realm.js";

type Variables = Record<PropertyKey, unknown>;

/** What Node.js does not have in a new context. */
const ENGINE_ONLY = [
  "DOMException",
  "InternalError",
  "atob",
  "btoa",
  "performance",
  "queueMicrotask",
];

export class Context implements Scope {
  #variables: Variables;
  #builtins: Variables;
  #global: unknown;
  #member: object;

  constructor(variables: object) {
    const builtins = create(this);
    for (const name of ENGINE_ONLY) Reflect.deleteProperty(builtins, name);
    this.#variables = variables as Variables;
    this.#builtins = builtins;
    this.#global = builtins.globalThis;
    this.#member = builtins.Object;
    adapt(builtins);
  }

  run(source: string, file: string, firstLine: number): unknown {
    return evaluate(this.#member, source, file, firstLine, true);
  }

  holder(key: PropertyKey): object {
    const variables = this.#variables;
    const own = Object.getOwnPropertyDescriptor(variables, key);
    if (own && !("value" in own)) return variables;
    // It may be inherited, or come from a proxy.
    const value = variables[key];
    if (value === undefined && !(key in variables)) return this.#builtins;
    if (own && own.value === value && value !== variables) return variables;
    const attributes = own ?? { configurable: true, writable: true };
    const seen = value === variables ? this.#global : value;
    return Object.defineProperty({}, key, { ...attributes, value: seen });
  }

  all(): object {
    const all = Object.create(null);
    for (const source of [this.#builtins, this.#variables])
      for (const key of Reflect.ownKeys(source)) all[key] = true;
    return all;
  }

  assign(key: PropertyKey, value: unknown): boolean {
    return Reflect.set(this.#variables, key, value);
  }

  target(): object {
    return this.#variables;
  }

  delete(key: PropertyKey): boolean {
    return (
      Reflect.deleteProperty(this.#builtins, key) &&
      Reflect.deleteProperty(this.#variables, key)
    );
  }
}

/** Gives new built-in objects what the runtime has added to the main ones. */
function adapt(builtins: typeof globalThis): void {
  builtins.Error.prepareStackTrace = _dispatchPrepareStackTrace;
  builtins.Error.captureStackTrace = Error.captureStackTrace;
  Object.defineProperty(builtins.Error, "prepareStackTrace", {
    get: () => Error.prepareStackTrace,
    set: (hook) => Reflect.set(Error, "prepareStackTrace", hook),
  });
  for (const name of ["Array", "BigInt", "Date", "Number", "String"] as const) {
    const own = globalThis[name].prototype;
    for (const key of Object.getOwnPropertyNames(own))
      if (/locale/i.test(key))
        Reflect.set(builtins[name].prototype, key, Reflect.get(own, key));
  }
  Object.defineProperty(builtins, "Intl", {
    configurable: true,
    get: () => Intl,
    set: (value) =>
      Object.defineProperty(builtins, "Intl", { value, writable: true }),
  });
}
