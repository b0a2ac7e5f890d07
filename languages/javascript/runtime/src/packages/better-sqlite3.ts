// Replaces the package `better-sqlite3` with the node's SQLite.

import { cleanups, requireRequest } from "../dhow/loop.js";
import { split, TOKENS } from "../dhow/sql.js";
import { decode, encode, type Value } from "../dhow/sqlite-values.js";
import { type Options, Session, SqliteError } from "./sqlite-session.js";

export { SqliteError };

type Row = Record<string, unknown>;
type Transaction<F> = F & Record<"deferred" | "immediate" | "exclusive", F>;

const WRITES = ["INSERT", "UPDATE", "DELETE", "REPLACE"];
const PARAMETERS = new RegExp(`[@:]\\w+|\\?|${TOKENS.sqlite.source}`, "gs");

/** One connection for each database and its options. A program may open its database in every request, and never close it. */
const databases = new Map<string, Database>();

/** Parameters are arguments or arrays. An object holds the named ones. */
class Statement {
  /** The statement returns rows. */
  reader: boolean;
  source: string;
  private database: Database;
  private command: string;
  private shape: "object" | "raw" | "pluck" = "object";
  private hasBigints = false;
  private bound: unknown[] = [];

  constructor(database: Database, sql: string) {
    const statements = split(sql, "sqlite");
    if (statements.length !== 1)
      throw new RangeError(
        "`prepare` takes one statement: use `exec` for several",
      );
    const { command, words, text } = statements[0];
    this.database = database;
    this.command = command;
    // Other instances write too. A deferred transaction would fail at its first write instead of waiting for them.
    this.source = /^BEGIN( TRANSACTION)?$/.test(words.join(" "))
      ? "BEGIN IMMEDIATE"
      : text;
    this.reader =
      ["SELECT", "PRAGMA", "EXPLAIN"].includes(command) ||
      words.includes("RETURNING");
  }

  /** Makes each row an array. */
  raw(isOn = true): this {
    if (isOn || this.shape === "raw") this.shape = isOn ? "raw" : "object";
    return this;
  }

  /** Makes each row its first value. */
  pluck(isOn = true): this {
    if (isOn || this.shape === "pluck") this.shape = isOn ? "pluck" : "object";
    return this;
  }

  safeIntegers(isOn = true): this {
    this.hasBigints = isOn;
    return this;
  }

  bind(...parameters: unknown[]): this {
    this.bound = parameters;
    return this;
  }

  all(...parameters: unknown[]): Row[] {
    const all: Row[] = [];
    for (const { columns, rows } of this.batches(parameters))
      for (const values of rows) all.push(this.toRow(columns, values) as Row);
    return all;
  }

  get(...parameters: unknown[]): Row | undefined {
    const [{ columns, rows }] = this.batches(parameters);
    return rows[0] && (this.toRow(columns, rows[0]) as Row);
  }

  *iterate(...parameters: unknown[]): IterableIterator<Row> {
    for (const { columns, rows } of this.batches(parameters))
      for (const values of rows) yield this.toRow(columns, values) as Row;
  }

  run(...parameters: unknown[]): {
    changes: number;
    lastInsertRowid: number | bigint;
  } {
    const { changes, lastInsertRowid } = this.session().execute(
      this.source,
      this.toValues(parameters),
    );
    return {
      changes: WRITES.includes(this.command) ? Number(changes) : 0,
      lastInsertRowid: this.toValue({
        tag: "integer",
        val: lastInsertRowid,
      }) as number,
    };
  }

  private batches(parameters: unknown[]): ReturnType<Session["batches"]> {
    return this.session().batches(this.source, this.toValues(parameters));
  }

  private session(): Session {
    if (this.command === "BEGIN" || this.command === "SAVEPOINT")
      cleanups.add(this.database._rollBack);
    return this.database._open();
  }

  private toValues(given: unknown[]): Value[] {
    let parameters = [...this.bound, ...given].flat();
    const named = parameters.find(
      (it): it is Row => it?.constructor === Object,
    );
    if (named) {
      const positional = parameters.filter((it) => it !== named);
      parameters = parametersOf(this.source).map((name) => {
        if (name && !(name in named))
          throw new RangeError(`the parameter \`${name}\` is missing`);
        return name ? named[name] : positional.shift();
      });
      parameters.push(...positional);
    }
    return parameters.map(encode);
  }

  private toRow(columns: string[], values: Value[]): unknown {
    if (this.shape === "pluck") return this.toValue(values[0]);
    const row = Array.from(values, (value) => this.toValue(value));
    return this.shape === "raw"
      ? row
      : Object.fromEntries(columns.map((name, index) => [name, row[index]]));
  }

  private toValue(value: Value): unknown {
    return this.hasBigints && value.tag === "integer"
      ? value.val
      : decode(value);
  }
}

class Database {
  name: string;
  private options: Options;
  private session: Session | undefined;

  /** The first statement opens the database. */
  constructor(name: string, options: Options) {
    this.options = options;
    this.name = name;
  }

  get inTransaction(): boolean {
    return this.session?.inTransaction ?? false;
  }

  prepare(sql: string): Statement {
    return new Statement(this, sql);
  }

  exec(sql: string): this {
    for (const { text } of split(sql, "sqlite")) this.prepare(text).run();
    return this;
  }

  pragma(source: string, options?: { simple?: boolean }): unknown {
    const statement = this.prepare(`PRAGMA ${source}`);
    return options?.simple ? statement.pluck().get() : statement.all();
  }

  /** Wraps a function in a transaction, or in a savepoint within one. Every mode is immediate. */
  transaction<F extends (...values: never[]) => unknown>(
    body: F,
  ): Transaction<F> {
    const database = this;
    function wrapped(this: unknown, ...values: never[]): unknown {
      const [begin, commit, rollBack] = database.inTransaction
        ? ["SAVEPOINT dhow", "RELEASE dhow", "ROLLBACK TO dhow; RELEASE dhow"]
        : ["BEGIN", "COMMIT", "ROLLBACK"];
      database.exec(begin);
      try {
        const result = body.apply(this, values);
        if (result instanceof Promise)
          throw new TypeError(
            "a transaction's function must not return a promise",
          );
        database.exec(commit);
        return result;
      } catch (error) {
        // SQLite itself ends the transaction after some errors.
        if (database.inTransaction) database.exec(rollBack);
        throw error;
      }
    }
    return Object.assign(wrapped, {
      deferred: wrapped,
      immediate: wrapped,
      exclusive: wrapped,
    }) as Transaction<F>;
  }

  /** Copies all pages in one step. */
  async backup(
    path: string,
    { attached = "main" } = {},
  ): Promise<{ totalPages: number; remainingPages: number }> {
    return {
      totalPages: this._open().backUp(attached, nameOf(path)),
      remainingPages: 0,
    };
  }

  close(): void {
    this.session?.close();
    this.session = undefined;
  }

  /** A forgotten transaction must not lock the database, or include the next request's statements. */
  _rollBack = (): void => {
    if (!this.inTransaction) return;
    console.warn(
      "a request left its SQLite transaction open, so it was rolled back",
    );
    this.exec("ROLLBACK");
  };

  _open(fileMustExist = false): Session {
    requireRequest("a database");
    this.session ??= new Session(this.name, { ...this.options, fileMustExist });
    return this.session;
  }
}

/** Returns the names of a statement's parameters, in the order of their numbers. A `?` has an empty one. */
function parametersOf(sql: string): string[] {
  const found: string[] = [];
  for (const [token] of sql.matchAll(PARAMETERS)) {
    if (token === "?" || ("@:$".includes(token[0]) && !found.includes(token)))
      found.push(token);
  }
  return found.map((token) => token.slice(1));
}

/** The path `default` is the node's database of that name. */
function nameOf(path: string): string {
  if (path === "" || path === ":memory:")
    throw new TypeError(
      "better-sqlite3: instances cannot share a database in memory: pass the path of a file",
    );
  return path === "default" ? path : path.replace(/^(file:)?(\.?\/)*/, "/");
}

/** Works with and without `new`. */
function open(
  path = ":memory:",
  { readonly = false, fileMustExist, timeout }: Options = {},
): Database {
  const name = nameOf(path);
  const key = `${readonly} ${timeout} ${name}`;
  const database =
    databases.get(key) ?? new Database(name, { readonly, timeout });
  if (readonly || fileMustExist) database._open(true);
  databases.set(key, database);
  return database;
}

export default Object.assign(open, {
  prototype: Database.prototype,
  SqliteError,
});
