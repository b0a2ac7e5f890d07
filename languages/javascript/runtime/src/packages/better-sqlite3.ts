// Replaces the package `better-sqlite3` with the node's SQLite.

import { Connection, type Outcome } from "dhow:sqlite/database@0.1.0";
import { drop, freeArguments, payloadOf } from "../dhow/bindings.js";
import { cleanups, requireRequest } from "../dhow/loop.js";
import { split, TOKENS } from "../dhow/sql.js";
import { decode, encode, type Value } from "../dhow/sqlite-values.js";

type Row = Record<string, unknown>;
type Transaction<F> = F & Record<"deferred" | "immediate" | "exclusive", F>;

const WRITES = ["INSERT", "UPDATE", "DELETE", "REPLACE"];
const PARAMETERS = new RegExp(`[@:]\\w+|\\?|${TOKENS.sqlite.source}`, "gs");

/** The result codes that applications handle. */
const CODES: Record<number, string> = {
  1: "ERROR",
  5: "BUSY",
  8: "READONLY",
  13: "FULL",
  19: "CONSTRAINT",
  275: "CONSTRAINT_CHECK",
  787: "CONSTRAINT_FOREIGNKEY",
  1299: "CONSTRAINT_NOTNULL",
  1555: "CONSTRAINT_PRIMARYKEY",
  2067: "CONSTRAINT_UNIQUE",
};

/** One connection for each database. A program may open its database in every request, and never close it. */
const databases = new Map<string, Database>();

export class SqliteError extends Error {
  name = "SqliteError";
  code: string;

  constructor(message: string, code: string) {
    super(message);
    this.code = code;
  }
}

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
    const { columns, rows } = this.execute(parameters);
    return Array.from(rows, (values) => this.toRow(columns, values) as Row);
  }

  get(...parameters: unknown[]): Row | undefined {
    const { columns, rows } = this.execute(parameters);
    return rows[0] && (this.toRow(columns, rows[0]) as Row);
  }

  iterate(...parameters: unknown[]): IterableIterator<Row> {
    return this.all(...parameters).values();
  }

  run(...parameters: unknown[]): {
    changes: number;
    lastInsertRowid: number | bigint;
  } {
    const { changes, lastInsertRowid } = this.execute(parameters);
    return {
      changes: WRITES.includes(this.command) ? Number(changes) : 0,
      lastInsertRowid: this.toValue({
        tag: "integer",
        val: lastInsertRowid,
      }) as number,
    };
  }

  private execute(given: unknown[]): Outcome {
    if (this.command === "BEGIN" || this.command === "SAVEPOINT")
      cleanups.add(this.database._rollBack);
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
    return this.database._execute(this.source, parameters.map(encode));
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
  private connection: Connection | undefined;

  /** The first statement opens the database. */
  constructor(name: string) {
    this.name = name;
  }

  get inTransaction(): boolean {
    return this.connection?.inTransaction() ?? false;
  }

  prepare(sql: string): Statement {
    return new Statement(this, sql);
  }

  exec(sql: string): this {
    for (const { text } of split(sql, "sqlite")) this.prepare(text).all();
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

  close(): void {
    drop(this.connection);
    this.connection = undefined;
  }

  /** A forgotten transaction must not lock the database, or include the next request's statements. */
  _rollBack = (): void => {
    if (!this.inTransaction) return;
    console.warn(
      "a request left its SQLite transaction open, so it was rolled back",
    );
    this.exec("ROLLBACK");
  };

  _execute(sql: string, parameters: Value[]): Outcome {
    requireRequest("a database");
    try {
      if (!this.connection) {
        this.connection = Connection.open(this.name);
        this.connection.execute("PRAGMA foreign_keys = ON", []);
      }
      return this.connection.execute(sql, parameters);
    } catch (error) {
      const { code, message } = payloadOf(error) as never as {
        code: number;
        message: string;
      };
      throw new SqliteError(
        message,
        `SQLITE_${CODES[code] ?? CODES[code & 0xff] ?? code}`,
      );
    } finally {
      freeArguments();
    }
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

/** Works with and without `new`. The path `default` is the node's database of that name. */
function open(
  path = ":memory:",
  options: { readonly?: boolean } = {},
): Database {
  if (path === "" || path === ":memory:")
    throw new TypeError(
      "better-sqlite3: instances cannot share a database in memory: pass the path of a file",
    );
  if (options.readonly)
    throw new TypeError(
      "better-sqlite3: `readonly` is not supported: mount the volume read-only",
    );
  const name =
    path === "default" ? path : path.replace(/^(file:)?(\.?\/)*/, "/");
  const database = databases.get(name) ?? new Database(name);
  databases.set(name, database);
  return database;
}

export default Object.assign(open, {
  prototype: Database.prototype,
  SqliteError,
});
