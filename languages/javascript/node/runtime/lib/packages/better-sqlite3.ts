// The addon of the package better-sqlite3, on the node's SQLite.

import { randomUUID } from "node:crypto";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { refused, unsupported } from "../unsupported.js";
import { Parameters } from "./sqlite/parameters.js";
import { type ErrorClass, type Log, Session } from "./sqlite/session.js";
import { split } from "./sqlite/sql.js";
import { flag, Statement } from "./sqlite/statement.js";

type Backup = {
  transfer(): { totalPages: number; remainingPages: number };
  close(): void;
};

let SqliteError: ErrorClass;

class Database {
  name: string;
  memory: boolean;
  readonly: boolean;
  #session: Session;

  constructor(
    file: string,
    name: string,
    memory: boolean,
    readonly: boolean,
    mustExist: boolean,
    timeout: number,
    log: Log | null,
    content?: Buffer,
    descriptor?: number,
  ) {
    if (typeof descriptor === "number" || file.startsWith("file:"))
      throw unsupported(`The SQLite database \`${file}\``, "pass a path");
    this.name = name;
    this.memory = memory;
    this.readonly = readonly;
    const place = memory ? `:memory:${randomUUID()}` : path.resolve(file);
    if (!memory && (readonly || mustExist) && !exists(place))
      throw new SqliteError("unable to open database file", "SQLITE_CANTOPEN");
    const session = new Session(place, SqliteError);
    this.#session = session;
    if (content?.length)
      withFile((copy) => {
        fs.writeFileSync(copy, content);
        session.copy("RESTORE", "main", copy);
      });
    this.exec(
      `PRAGMA foreign_keys = ON; PRAGMA busy_timeout = ${timeout}; PRAGMA query_only = ${readonly}`,
    );
    if (memory)
      this.exec("PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY");
    session.log = log;
  }

  get open(): boolean {
    return this.#session.isOpen;
  }

  get inTransaction(): boolean {
    return this.#session.inTransaction;
  }

  prepare(
    sql: unknown,
    database: object,
    isPragma: boolean,
    isExplain: boolean,
  ): Statement {
    if (isPragma) this.#session.requireIdle();
    else this.#session.requireOpen();
    return new Statement(this.#session, textOf(sql), database, {
      isPragma,
      isExplain,
    });
  }

  exec(sql: unknown): void {
    this.#session.requireIdle();
    for (const { text } of split(textOf(sql), "sqlite")) {
      this.#session.log?.call(undefined, text.trimStart());
      this.#session.execute(
        text,
        new Parameters(text).names.map(() => null),
      );
    }
  }

  /** Copies all pages in one step. */
  backup(_: object, schema: string, file: string): Backup {
    return {
      transfer: () => ({
        totalPages: this.#session.copy("BACKUP", schema, path.resolve(file)),
        remainingPages: 0,
      }),
      close() {},
    };
  }

  serialize(schema: string): Buffer {
    this.#session.requireIdle();
    return withFile((copy) => {
      this.#session.copy("BACKUP", schema, copy);
      return fs.readFileSync(copy);
    });
  }

  defaultSafeIntegers(...given: unknown[]): void {
    this.#session.hasBigints = flag(given);
  }

  unsafeMode(...given: unknown[]): void {
    this.#session.isUnsafe = flag(given);
  }

  close(): void {
    if (this.open) this.#session.requireIdle(false);
    this.#session.close();
  }
}

for (const name of ["function", "aggregate", "table", "loadExtension"])
  Reflect.set(
    Database.prototype,
    name,
    refused(
      `better-sqlite3's \`${name}\``,
      "the node's SQLite cannot call the program's code",
    ),
  );

function initialize(errorClass: ErrorClass): void {
  SqliteError = errorClass;
}

export default { Database, initialize, setErrorConstructor: initialize };

function textOf(sql: unknown): string {
  if (typeof sql !== "string")
    throw new TypeError("Expected first argument to be a string");
  return sql;
}

/** Asks the node, which can keep a database in another place than its path. */
function exists(file: string): boolean {
  const attempt = <T>(name: string, body: (session: Session) => T): T => {
    const session = new Session(name, SqliteError);
    try {
      return body(session);
    } finally {
      session.close();
    }
  };
  try {
    const uri = `file:${file.replace(/[%?#']/g, (it) => `%${it.charCodeAt(0).toString(16)}`)}?mode=ro`;
    return (
      fs.existsSync(file) ||
      Boolean(
        attempt(":memory:", (session) =>
          session.execute(`ATTACH '${uri}' AS probe`),
        ),
      )
    );
  } catch (error) {
    if ((error as { code?: string }).code === "SQLITE_CANTOPEN") return false;
    // An agent of 0.5 attaches no files.
    return attempt(
      file,
      (session) => session.execute("PRAGMA page_count").rows[0][0] !== 0,
    );
  }
}

function withFile<T>(body: (file: string) => T): T {
  const file = path.join(os.tmpdir(), `${randomUUID()}.db`);
  try {
    return body(file);
  } finally {
    fs.rmSync(file, { force: true });
  }
}
