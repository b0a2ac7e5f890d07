// The node's SQLite, with the part of better-sqlite3's API that Kysely needs, for projects with a copied adapter.

import { Connection, type Value } from "fermyon:spin/sqlite@2.0.0";
import { drop, freeArguments, payloadOf } from "./bindings.js";
import { cleanups, requireRequest } from "./loop.js";
import { split } from "./sql.js";
import { decode, encode } from "./sqlite-values.js";

type Row = Record<string, unknown>;

/** Parameters are positional, and can be arguments or one array. */
export interface Statement {
  /** The statement returns rows. */
  reader: boolean;
  all(...parameters: unknown[]): Row[];
  get(...parameters: unknown[]): Row | undefined;
  iterate(...parameters: unknown[]): IterableIterator<Row>;
  run(...parameters: unknown[]): {
    changes: number;
    lastInsertRowid: number | bigint;
  };
}

export class Database {
  private name: string;
  private connection: Connection | undefined;

  /** The database is stored in the volume of the same name, and is opened on first use. */
  constructor(name = "default") {
    this.name = name;
  }

  prepare(sql: string): Statement {
    const statements = split(sql, "sqlite");
    if (statements.length !== 1)
      throw new RangeError(
        "`prepare` takes one statement: use `exec` for several",
      );
    const { command, words } = statements[0];
    // Other instances write too. A deferred transaction would fail at its first write instead of waiting for them.
    const text = /^BEGIN( TRANSACTION)?$/.test(words.join(" "))
      ? "BEGIN IMMEDIATE"
      : statements[0].text;
    const all = (...parameters: unknown[]): Row[] => {
      if (command === "BEGIN" || command === "SAVEPOINT")
        cleanups.add(this.rollBack);
      return this.execute(text, parameters.flat().map(encode));
    };
    return {
      reader:
        ["SELECT", "PRAGMA", "EXPLAIN"].includes(command) ||
        words.includes("RETURNING"),
      all,
      get: (...parameters) => all(...parameters)[0],
      iterate: (...parameters) => all(...parameters).values(),
      run: (...parameters) => {
        all(...parameters);
        const changes = ["INSERT", "UPDATE", "DELETE", "REPLACE"].includes(
          command,
        )
          ? "changes()"
          : "0";
        return this.execute(
          `SELECT ${changes} AS changes, last_insert_rowid() AS lastInsertRowid`,
          [],
        )[0] as never;
      },
    };
  }

  exec(sql: string): void {
    for (const { text } of split(sql, "sqlite")) this.prepare(text).all();
  }

  close(): void {
    drop(this.connection);
    this.connection = undefined;
  }

  /** A forgotten transaction must not lock the database, or include the next request's statements. */
  private rollBack = (): void => {
    try {
      this.execute("ROLLBACK", []);
      console.warn(
        "a request left its SQLite transaction open, so it was rolled back",
      );
    } catch (error) {
      if (!`${error}`.includes("no transaction is active")) this.close();
    }
  };

  private execute(sql: string, parameters: Value[]): Row[] {
    requireRequest("a database");
    try {
      this.connection ??= Connection.open(this.name);
      const { columns, rows } = this.connection.execute(sql, parameters);
      return Array.from(rows, ({ values }) =>
        Object.fromEntries(
          columns.map((name, index) => [name, decode(values[index])]),
        ),
      );
    } catch (error) {
      const { tag, val } = payloadOf<string | undefined>(error);
      throw new Error(`SQLite database \`${this.name}\`: ${val ?? tag}`);
    } finally {
      freeArguments();
    }
  }
}
