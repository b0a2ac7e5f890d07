// A connection to the node's SQLite, with the options and errors of `better-sqlite3`.

import { Connection, type Outcome } from "dhow:sqlite/database@0.1.0";
import { drop, freeArguments, payloadOf } from "../dhow/bindings.js";
import { cleanups } from "../dhow/loop.js";
import { encode, type Value } from "../dhow/sqlite-values.js";

export type Options = {
  readonly?: boolean;
  fileMustExist?: boolean;
  timeout?: number;
};

/** The result codes that applications handle. */
const CODES: Record<number, string> = {
  1: "ERROR",
  5: "BUSY",
  8: "READONLY",
  11: "CORRUPT",
  13: "FULL",
  14: "CANTOPEN",
  19: "CONSTRAINT",
  26: "NOTADB",
  275: "CONSTRAINT_CHECK",
  787: "CONSTRAINT_FOREIGNKEY",
  1299: "CONSTRAINT_NOTNULL",
  1555: "CONSTRAINT_PRIMARYKEY",
  2067: "CONSTRAINT_UNIQUE",
};

export class SqliteError extends Error {
  name = "SqliteError";
  code: string;

  constructor(message: string, code: string) {
    super(message);
    this.code = code;
  }
}

export class Session {
  private connection: Connection;
  /** The node has cursors and backups. Agents of 0.5 do not. */
  private hasCommands = true;
  private cursors = new Set<number>();
  private lastCursor = 0;

  constructor(name: string, options: Options) {
    const mustExist =
      name.startsWith("/") && (options.readonly || options.fileMustExist);
    if (mustExist) requireDatabase(name);
    this.connection = call(() => Connection.open(name));
    try {
      this.setUp(options);
      // An agent of 0.5 has created it instead.
      if (
        mustExist &&
        !this.hasCommands &&
        this.execute("PRAGMA page_count").rows[0][0].val === 0n
      )
        throw new SqliteError(
          `unable to open database: ${name}`,
          "SQLITE_CANTOPEN",
        );
    } catch (error) {
      this.close();
      throw error;
    }
  }

  get inTransaction(): boolean {
    return this.connection.inTransaction();
  }

  execute(sql: string, parameters: Value[] = []): Outcome {
    return call(() => this.connection.execute(sql, parameters));
  }

  /** Reads a result in parts. The end of the request ends it, so that an abandoned one holds no lock. */
  *batches(sql: string, parameters: Value[]): Generator<Outcome, void> {
    if (!this.hasCommands) {
      yield this.execute(sql, parameters);
      return;
    }
    const cursor = ++this.lastCursor >>> 0;
    const close = (): void => {
      cleanups.delete(close);
      if (this.cursors.delete(cursor)) this.execute(`CLOSE ${cursor}`);
    };
    let batch = this.execute(`DECLARE ${cursor} CURSOR FOR ${sql}`, parameters);
    try {
      while (batch.changes !== 0n) {
        this.cursors.add(cursor);
        cleanups.add(close);
        yield batch;
        if (!this.cursors.delete(cursor))
          throw new TypeError(
            "an iterator ends with its request, or when its database is closed",
          );
        batch = this.execute(`FETCH ${cursor}`);
      }
    } finally {
      close();
    }
    yield batch;
  }

  /** Overwrites the named database, and returns the number of pages. */
  backUp(schema: string, name: string): number {
    if (!this.hasCommands)
      throw new TypeError(
        "better-sqlite3: `backup` needs Dhow 0.6 or later on the Pod's node",
      );
    return Number(this.execute("BACKUP", [schema, name].map(encode)).changes);
  }

  close(): void {
    this.cursors.clear();
    drop(this.connection);
  }

  private setUp({ readonly, timeout }: Options): void {
    try {
      // Relative names start at `process.cwd()`.
      this.execute("CHDIR", [encode("/")]);
    } catch (error) {
      if (!`${error}`.includes("syntax error")) throw error;
      this.hasCommands = false;
    }
    this.execute("PRAGMA foreign_keys = ON");
    if (readonly) this.execute("PRAGMA query_only = ON");
    if (timeout !== undefined)
      this.execute(`PRAGMA busy_timeout = ${Math.trunc(timeout)}`);
  }
}

/** Throws if the node finds no database at a path. It creates nothing. */
function requireDatabase(path: string): void {
  const escaped = path.replace(
    /[%?#']/g,
    (it) => `%${it.charCodeAt(0).toString(16)}`,
  );
  const probe = call(() => Connection.open(":memory:"));
  try {
    call(() => probe.execute(`ATTACH 'file:${escaped}?mode=rw' AS probe`, []));
  } catch (error) {
    if ((error as SqliteError).code === "SQLITE_CANTOPEN") throw error;
  } finally {
    drop(probe);
  }
}

function call<T>(body: () => T): T {
  try {
    return body();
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
