// The frames that `Error.prepareStackTrace` gets. Libraries copy a frame by the methods of its prototype.

type Methods = Record<string, () => unknown>;

const NAMES = [
  "getColumnNumber",
  "getEvalOrigin",
  "getFileName",
  "getFunction",
  "getFunctionName",
  "getLineNumber",
  "getMethodName",
  "getPromiseIndex",
  "getScriptNameOrSourceURL",
  "getThis",
  "getTypeName",
  "isAsync",
  "isConstructor",
  "isEval",
  "isNative",
  "isPromiseAll",
  "isToplevel",
  "toString",
];

export class CallSite {
  #methods: Methods;

  constructor(methods: Methods) {
    this.#methods = methods;
  }

  static {
    for (const name of NAMES)
      Object.defineProperty(CallSite.prototype, name, {
        configurable: true,
        writable: true,
        value(this: CallSite): unknown {
          return this.#methods[name]();
        },
      });
  }
}

/** Returns the function above which a captured trace begins. */
export function boundary(given: unknown, captureStackTrace: unknown): unknown {
  return given ?? captureStackTrace;
}
