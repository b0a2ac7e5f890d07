// A connection to the node's SQLite, with the errors of better-sqlite3.

import { Connection, type Outcome, type Value } from "../../native/sqlite.js";
import { unsupported } from "../../unsupported.js";

/** SQLite's result codes, and the extended ones that applications handle, in the order of their numbers. */
const CODES = (
  "OK ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT NOTFOUND FULL CANTOPEN PROTOCOL EMPTY " +
  "SCHEMA TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE NOTADB"
).split(" ");
const EXTENDED: Record<string, string[] | undefined> = {
  BUSY: ["RECOVERY", "SNAPSHOT", "TIMEOUT"],
  CONSTRAINT:
    "CHECK COMMITHOOK FOREIGNKEY FUNCTION NOTNULL PRIMARYKEY TRIGGER UNIQUE VTAB ROWID PINNED DATATYPE".split(
      " ",
    ),
};

export type ErrorClass = new (message: string, code: string) => Error;
export type Log = (sql: string) => void;

export class Session {
  isOpen = true;
  isUnsafe = false;
  hasBigints = false;
  iterators = 0;
  log: Log | null = null;
  #connection: Connection;
  #errorClass: ErrorClass;
  /** The node has cursors and backups. Agents of 0.5 do not. */
  #hasCommands = true;
  #lastCursor = 0;

  constructor(name: string, errorClass: ErrorClass) {
    this.#errorClass = errorClass;
    this.#connection = this.#call(() => new Connection(name));
    try {
      this.execute("CHDIR", [process.cwd()]);
    } catch (error) {
      if (!`${error}`.includes("syntax error")) throw error;
      this.#hasCommands = false;
    }
  }

  get inTransaction(): boolean {
    return this.#connection.inTransaction();
  }

  requireOpen(): void {
    if (!this.isOpen)
      throw new TypeError("The database connection is not open");
  }

  requireIdle(isUnsafe = this.isUnsafe): void {
    this.requireOpen();
    if (this.iterators > 0 && !isUnsafe)
      throw new TypeError("This database connection is busy executing a query");
  }

  execute(sql: string, values: Value[] = [], hasBigints = false): Outcome {
    return this.#call(() =>
      this.#connection.execute(sql.toWellFormed(), values, hasBigints),
    );
  }

  /** Reads a result in at least one part. */
  *batches(
    sql: string,
    values: Value[],
    hasBigints: boolean,
  ): Generator<Outcome, void> {
    if (!this.#hasCommands) return yield this.execute(sql, values, hasBigints);
    const cursor = ++this.#lastCursor >>> 0;
    let batch = this.execute(
      `DECLARE ${cursor} CURSOR FOR ${sql}`,
      values,
      hasBigints,
    );
    try {
      yield batch;
      while (batch.changes !== 0) {
        batch = this.execute(`FETCH ${cursor}`, [], hasBigints);
        yield batch;
      }
    } finally {
      if (batch.changes !== 0) this.execute(`CLOSE ${cursor}`);
    }
  }

  /** Returns the number of pages. */
  copy(direction: "BACKUP" | "RESTORE", schema: string, path: string): number {
    this.requireOpen();
    if (!this.#hasCommands)
      throw unsupported(
        "Copying a database on a node with Dhow 0.5",
        "update its agent",
      );
    return this.execute(direction, [schema, path]).changes;
  }

  close(): void {
    this.isOpen = false;
    this.#connection.close();
  }

  #call<T>(body: () => T): T {
    try {
      return body();
    } catch (error) {
      const { message, resultCode } = error as Error & { resultCode?: number };
      if (resultCode === undefined) throw error;
      const primary = CODES[resultCode & 0xff];
      throw new this.#errorClass(
        message,
        ["SQLITE", primary, EXTENDED[primary]?.[(resultCode >> 8) - 1]]
          .filter(Boolean)
          .join("_"),
      );
    }
  }
}
