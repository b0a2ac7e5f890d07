// Finds the parameters of a statement, and gives them their values. The node binds only by position.

import type { Value } from "../../native/sqlite.js";
import { TOKENS } from "./sql.js";

const PARAMETERS = new RegExp(
  `([@:$][\\w$\\x80-\\uffff]+|\\?\\d*)|${TOKENS.sqlite.source}`,
  "gs",
);
/** SQLite's limit. It reports a higher number itself. */
const NUMBER_MAX = 32766;

export class Parameters {
  /** In the order of their numbers. A `?` has an empty one. */
  names: string[] = [];
  #sql: string;
  /** The index in `names` for each place in the text. */
  #uses: number[] = [];

  constructor(sql: string) {
    this.#sql = sql;
    if (!/[?@:$]/.test(sql)) return;
    const { names } = this;
    for (const [, token] of sql.matchAll(PARAMETERS)) {
      if (!token) continue;
      const known =
        token[0] === "?"
          ? Math.min(Number(token.slice(1)), NUMBER_MAX) - 1
          : names.indexOf(token);
      const index = known < 0 ? names.length : known;
      while (names.length <= index) names.push("");
      if (token !== "?") names[index] ||= token;
      this.#uses.push(index);
    }
  }

  /** Takes values, arrays of them, and at most one object with the named ones. */
  bind(given: unknown[]): Value[] {
    const [named, second] = given.filter(isPlain);
    if (second)
      throw new TypeError(
        "You cannot specify named parameters in two different objects",
      );
    const positional = Array.from(
      ([] as unknown[]).concat(
        ...(named ? given.filter((it) => it !== named) : given),
      ),
      valueFor,
    );
    let used = 0;
    const values = this.names.map((token) => {
      if (!token) return positional[used++];
      const name = token.slice(1);
      if (named && !Object.hasOwn(named, name))
        throw new RangeError(`Missing named parameter "${name}"`);
      return valueFor(named?.[name]);
    });
    if (used < positional.length)
      throw new RangeError("Too many parameter values were provided");
    if (used < values.length && !named)
      throw new TypeError("Missing named parameters");
    if (used > positional.length)
      throw new RangeError("Too few parameter values were provided");
    return values;
  }

  /** Returns the statement with its values, for people to read. */
  expand(values: Value[]): string {
    let place = 0;
    return this.#sql.replace(PARAMETERS, (text, token) =>
      token ? literal(values[this.#uses[place++]]) : text,
    );
  }
}

function isPlain(value: unknown): value is Record<string, unknown> {
  return (
    typeof value === "object" &&
    value !== null &&
    Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value) === null
  );
}

function valueFor(value: unknown): Value {
  if (typeof value === "number") return value;
  if (typeof value === "string") return value.toWellFormed();
  if (value === null || value === undefined) return null;
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (typeof value !== "bigint")
    throw new TypeError(
      "SQLite3 can only bind numbers, strings, bigints, buffers, and null",
    );
  if (BigInt.asIntN(64, value) !== value)
    throw new RangeError("The bound string, buffer, or bigint is too big");
  return value;
}

function literal(value: Value): string {
  if (typeof value === "string") return `'${value.replaceAll("'", "''")}'`;
  if (value instanceof Uint8Array)
    return `x'${Buffer.from(value).toString("hex")}'`;
  return Number.isSafeInteger(value) ? `${value}.0` : `${value ?? "NULL"}`;
}
