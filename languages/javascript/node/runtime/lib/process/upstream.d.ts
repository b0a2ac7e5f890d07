// The parts of upstream's internal modules that `process` and the timers use.

declare module "__wasm_rquickjs_builtin/internal/validators" {
  type Validator = (value: unknown, name: string) => void;
  export const validateAbortSignal: Validator;
  export const validateFunction: Validator;
  export const validateInteger: Validator;
  export const validateString: Validator;
}

declare module "__wasm_rquickjs_builtin/internal/errors" {
  export const AbortError: new (cause: unknown) => Error;
}

declare module "__wasm_rquickjs_builtin/internal/util/inspect" {
  export function inspect(value: unknown): string;
}
