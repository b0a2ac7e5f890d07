/** Answers for the global object of a context. */
export interface Scope {
  /** Returns an object whose own property of that name, if it has one, is the global one. */
  holder(key: PropertyKey): object;
  /** Returns an object that has all global names. */
  all(): object;
  assign(key: PropertyKey, value: unknown): boolean;
  /** Returns the object on which to define a property. */
  target(): object;
  delete(key: PropertyKey): boolean;
}

/** Makes a context, and returns an object with its built-in objects, among them `globalThis`. `var` adds to it. */
export function create(scope: Scope): typeof globalThis;

/** Runs or only parses a script, in the context of the function `member`, or else in the main one. */
export function evaluate(
  member: object | undefined,
  source: string,
  file: string,
  firstLine: number,
  runs: boolean,
): unknown;
