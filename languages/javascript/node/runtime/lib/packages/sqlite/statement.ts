// A prepared statement of better-sqlite3. The node caches the compiled form.

import type { Outcome, Value } from "../../native/sqlite.js";
import { refused, unsupported } from "../../unsupported.js";
import { Parameters } from "./parameters.js";
import type { Session } from "./session.js";
import { split } from "./sql.js";

const WRITES = ["INSERT", "UPDATE", "DELETE", "REPLACE"];
const READS_ONLY =
  /^(SELECT|EXPLAIN|COMMIT|END|ROLLBACK|SAVEPOINT|RELEASE|ATTACH|DETACH|BEGIN(?! IMMEDIATE| EXCLUSIVE))/;
/** The pragmas that have a result although they have an argument. */
const ANSWERS =
  /_(list|x?info|check|mode|timeout|limit|count|\w*checkpoint)\s*[(=]|mmap_size|secure_delete/i;
/** The node does not report where a column comes from. */
const ORIGIN = Object.fromEntries(
  ["column", "table", "database"].map((it) => [
    it,
    { get: refused(`The \`${it}\` of a SQLite column`) },
  ]),
);

export class Statement {
  reader: boolean;
  readonly: boolean;
  source: string;
  database: object;
  #session: Session;
  #sql: string;
  #changesRows: boolean;
  #parameters: Parameters;
  #bound: Value[] | undefined;
  #shape: "object" | "raw" | "pluck" = "object";
  #hasBigints: boolean;
  #isBusy = false;

  constructor(
    session: Session,
    source: string,
    database: object,
    mode: { isPragma: boolean; isExplain: boolean },
  ) {
    const [first, second] = split(source, "sqlite");
    if (!first)
      throw new RangeError("The supplied SQL string contains no statements");
    const { text, command, words } = first;
    this.#session = session;
    this.#sql = text;
    this.#changesRows = WRITES.includes(command);
    this.#parameters = new Parameters(text);
    this.#hasBigints = session.hasBigints;
    // This reports the errors of compiling it, and does not run it.
    if (command !== "PRAGMA")
      session.execute(
        command === "EXPLAIN" ? text : `EXPLAIN QUERY PLAN ${text}`,
        this.#zeros(),
      );
    if (second)
      throw new RangeError(
        "The supplied SQL string contains more than one statement",
      );
    if (mode.isExplain) this.#bound = this.#zeros();
    this.reader =
      command === "PRAGMA"
        ? mode.isPragma || !/[(=]/.test(text) || ANSWERS.test(text)
        : command === "SELECT" ||
          command === "EXPLAIN" ||
          (this.#changesRows && words.includes("RETURNING"));
    this.readonly =
      command === "PRAGMA"
        ? this.reader && !text.includes("=")
        : READS_ONLY.test(`${command} ${words[1]}`);
    this.source = source;
    this.database = database;
  }

  get busy(): boolean {
    return this.#isBusy;
  }

  run(...given: unknown[]): Pick<Outcome, "changes" | "lastInsertRowid"> {
    this.#session.requireIdle();
    const { changes, lastInsertRowid } = this.#session.execute(
      this.#sql,
      this.#start(given),
      this.#hasBigints,
    );
    return { changes: this.#changesRows ? changes : 0, lastInsertRowid };
  }

  get(...given: unknown[]): unknown {
    const [{ columns, rows }] = this.#query(given);
    return rows[0] && this.#row(columns, rows[0]);
  }

  all(...given: unknown[]): unknown[] {
    const all = [];
    for (const { columns, rows } of this.#query(given))
      for (const values of rows) all.push(this.#row(columns, values));
    return all;
  }

  iterate(...given: unknown[]): IterableIterator<unknown> {
    const rows = this.#rows(this.#query(given));
    rows.next();
    const iterator = {
      statement: this,
      next: () => rows.next(),
      return: () => rows.return(),
      [Symbol.iterator]: () => iterator,
    };
    return iterator;
  }

  bind(...given: unknown[]): this {
    if (this.#bound)
      throw new TypeError(
        "The bind() method can only be invoked once per statement object",
      );
    this.#session.requireOpen();
    this.#requireIdle();
    this.#bound = this.#parameters
      .bind(given)
      .map((it) => (it instanceof Uint8Array ? it.slice() : it));
    return this;
  }

  pluck(...given: unknown[]): this {
    return this.#setShape("pluck", flag(given));
  }

  raw(...given: unknown[]): this {
    return this.#setShape("raw", flag(given));
  }

  expand(...given: unknown[]): this {
    this.#requireReader("expand");
    this.#requireIdle();
    if (flag(given))
      throw unsupported(
        "better-sqlite3's `expand`",
        "name the columns with `AS`",
      );
    return this;
  }

  safeIntegers(...given: unknown[]): this {
    this.#requireIdle();
    this.#hasBigints = flag(given);
    return this;
  }

  columns(): object[] {
    this.#requireReader("columns");
    this.#session.requireOpen();
    if (!this.readonly)
      throw unsupported(
        "better-sqlite3's `columns` for a statement that writes",
      );
    const [{ columns, types }] = this.#session.batches(
      this.#sql,
      this.#bound ?? this.#zeros(),
      false,
    );
    return columns.map((name, index) =>
      Object.defineProperties({ name, type: types[index] || null }, ORIGIN),
    );
  }

  toString(): string {
    return this.#bound && this.#session.isOpen
      ? this.#parameters.expand(this.#bound)
      : this.source;
  }

  #zeros(): Value[] {
    return this.#parameters.names.map(() => 0);
  }

  #requireIdle(): void {
    if (this.#isBusy)
      throw new TypeError("This statement is busy executing a query");
  }

  #requireReader(method: string): void {
    if (!this.reader)
      throw new TypeError(
        `The ${method}() method is only for statements that return data`,
      );
  }

  #setShape(shape: "raw" | "pluck", isOn: boolean): this {
    this.#requireReader(shape);
    this.#requireIdle();
    if (isOn || this.#shape === shape) this.#shape = isOn ? shape : "object";
    return this;
  }

  #start(given: unknown[]): Value[] {
    this.#session.requireOpen();
    this.#requireIdle();
    if (this.#bound && given.length > 0)
      throw new TypeError("This statement already has bound parameters");
    const values = this.#bound ?? this.#parameters.bind(given);
    this.#session.log?.call(undefined, this.#parameters.expand(values));
    return values;
  }

  #query(given: unknown[]): Iterable<Outcome> {
    if (!this.reader)
      throw new TypeError(
        "This statement does not return data. Use run() instead",
      );
    return this.#session.batches(
      this.#sql,
      this.#start(given),
      this.#hasBigints,
    );
  }

  /** Its first step only marks the statement as busy. */
  *#rows(batches: Iterable<Outcome>): Generator<unknown, void> {
    this.#isBusy = true;
    this.#session.iterators++;
    try {
      yield;
      for (const { columns, rows } of batches)
        for (const values of rows) yield this.#row(columns, values);
    } finally {
      this.#isBusy = false;
      this.#session.iterators--;
    }
  }

  #row(columns: string[], values: Value[]): unknown {
    if (this.#shape === "pluck") return decode(values[0]);
    if (this.#shape === "raw") return values.map(decode);
    const row: Record<string, Value> = {};
    for (let index = 0; index < columns.length; index++)
      row[columns[index]] = decode(values[index]);
    return row;
  }
}

/** Reads the optional argument of a switch. */
export function flag(given: unknown[]): boolean {
  if (given.length > 0 && typeof given[0] !== "boolean")
    throw new TypeError("Expected first argument to be a boolean");
  return given[0] !== false;
}

function decode(value: Value): Value {
  return typeof value === "object" && value ? Buffer.from(value.buffer) : value;
}
