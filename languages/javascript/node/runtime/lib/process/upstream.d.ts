// The parts of upstream's internal modules that have types here.

declare module "__wasm_rquickjs_builtin/internal/validators" {
  type Validator = (value: unknown, name: string) => void;
  type Ranged = (
    value: unknown,
    name: string,
    min?: number,
    max?: number,
  ) => void;
  export const validateAbortSignal: Validator;
  export const validateArray: Validator;
  export const validateFunction: Validator;
  export const validateInt32: Ranged;
  export const validateInteger: Ranged;
  export const validateNumber: Validator;
  export const validateObject: Validator;
  export const validateString: Validator;
  export const validateUint32: Validator;
}

declare module "__wasm_rquickjs_builtin/internal/errors" {
  export const AbortError: new (cause: unknown) => Error;
  /** The engine's hook, which formats a stack at its first use. */
  export const _dispatchPrepareStackTrace: typeof Error.prepareStackTrace;
  type Mismatch = new (
    name: string,
    expected: string | string[],
    value: unknown,
  ) => Error;
  export const ERR_INVALID_ARG_TYPE: Mismatch;
  export const ERR_INVALID_ARG_VALUE: new (
    name: string,
    value: unknown,
  ) => Error;
  export const ERR_OUT_OF_RANGE: Mismatch;
}

declare module "__wasm_rquickjs_builtin/internal/util/inspect" {
  export function inspect(value: unknown): string;
}
