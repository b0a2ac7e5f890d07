// The promise API of the package `pg`, over the node's connections. The build substitutes it for `pg`.

import { Connection, type Value } from "spin:postgres/postgres@4.0.0";
import { drop, freeArguments, payloadOf } from "./bindings.js";
import { cleanups, requireRequest } from "./loop.js";
import { decoderOf, encode, type Parsers, types } from "./pg-types.js";
import { isCounted, type Statement, split } from "./sql.js";

type Config = { connectionString?: string; types?: Parsers };
type Query = {
  text: string;
  values?: unknown[];
  rowMode?: "array";
  types?: Parsers;
};
type Result = {
  command: string;
  rowCount: number | null;
  rows: unknown[];
  fields: { name: string; dataTypeID: number }[];
};
type Report = {
  message: string;
  severity: string;
  code: string;
  detail?: string;
  extras: [string, string][];
};

/** All but the first two tune the pool, which is the node's. */
const OPTIONS = [
  "connectionString",
  "types",
  "max",
  "min",
  "idleTimeoutMillis",
  "allowExitOnIdle",
  "keepAlive",
];
const TRANSACTION_COMMANDS = [
  "BEGIN",
  "START",
  "COMMIT",
  "END",
  "ROLLBACK",
  "ABORT",
];

/** Asks the node to tell `timestamptz` from `timestamp`, which Spin's interface does not. */
const ZONED_TYPES = "\n-- dhow:timestamptz";

const textTypes = new Map<string, number>();

/** An error that the server reported, with its `code`, `detail`, `constraint` and other fields. */
export class DatabaseError extends Error {}

class Configured {
  protected config: Config;

  constructor(config: Config | string = {}) {
    this.config =
      typeof config === "string" ? { connectionString: config } : config;
    for (const [key, value] of Object.entries(this.config)) {
      if (value !== undefined && !OPTIONS.includes(key))
        throw new TypeError(
          `pg: the option \`${key}\` is not supported: use \`connectionString\``,
        );
    }
  }

  /** Every error rejects a call, so the event `error` never occurs. */
  on(event: string): this {
    if (event !== "error")
      throw new TypeError(`pg: the event \`${event}\` is not supported`);
    return this;
  }
}

export class Pool extends Configured {
  async connect(callback?: never): Promise<Client> {
    return new Client(this.config).connect(callback);
  }

  async query(
    query: Query | string,
    values?: unknown[],
    callback?: never,
  ): Promise<Result | Result[]> {
    // Without an `await`, concurrent queries share one of the node's connections.
    const client = new Client(this.config)._open();
    const result = client.query(query, values, callback);
    client.release();
    return result;
  }

  async end(): Promise<void> {}
}

export class Client extends Configured {
  private connection: Connection | undefined;
  private transaction: "none" | "open" | "failed" = "none";

  async connect(callback?: never): Promise<this> {
    if (callback) throw new TypeError("pg: callbacks are not supported");
    return this._open();
  }

  _open(): this {
    requireRequest("a database");
    const address = this.config.connectionString;
    if (!address) throw new TypeError("pg: `connectionString` is not set");
    this.connection ??= call(() => Connection.open(address));
    cleanups.add(this.release);
    return this;
  }

  async query(
    given: Query | string,
    values?: unknown[],
    callback?: never,
  ): Promise<Result | Result[]> {
    const query = typeof given === "string" ? { text: given } : given;
    if (callback || typeof values === "function" || "submit" in query)
      throw new TypeError("pg: callbacks and cursors are not supported");
    const parameters = (values ?? query.values ?? []).map(encode);
    const statements = split(query.text, "postgres");
    if (statements.length > 1 && parameters.length === 0)
      return this.runScript(statements, query);
    return this.run(
      { ...(statements[0] ?? { command: "", words: [] }), text: query.text },
      parameters,
      query,
    );
  }

  /** Returns the connection to the node, which rolls back its transaction and resets its settings. */
  release = (): void => {
    drop(this.connection);
    this.connection = undefined;
    this.transaction = "none";
    cleanups.delete(this.release);
  };

  async end(): Promise<void> {
    this.release();
  }

  /** As on the server, several statements form one transaction, unless they have their own. */
  private runScript(statements: Statement[], query: Query): Result[] {
    const runAll = (list: Statement[]): Result[] =>
      list.map((statement) => this.run(statement, [], query));
    if (
      this.transaction !== "none" ||
      statements.some(({ command }) => TRANSACTION_COMMANDS.includes(command))
    )
      return runAll(statements);
    try {
      return runAll([
        ...split("BEGIN", "postgres"),
        ...statements,
        ...split("COMMIT", "postgres"),
      ]).slice(1, -1);
    } catch (error) {
      runAll(split("ROLLBACK", "postgres"));
      throw error;
    }
  }

  private run(statement: Statement, parameters: Value[], query: Query): Result {
    const { connection } = this;
    if (!connection)
      throw new Error(
        "pg: the client is not connected; a connection ends with its request",
      );
    const command = this.track(statement);
    try {
      if (isCounted(statement)) {
        return {
          command,
          rowCount: Number(
            call(() => connection.execute(statement.text, parameters)),
          ),
          rows: [],
          fields: [],
        };
      }
      const result = call(() =>
        connection.query(statement.text + ZONED_TYPES, parameters),
      );
      const columns = Array.from(result.columns, (column) =>
        decoderOf(
          column,
          (name) => this.textType(connection, name),
          query.types ?? this.config.types,
        ),
      );
      const rows = Array.from(result.rows, (row) =>
        query.rowMode === "array"
          ? columns.map(({ decode }, index) => decode(row[index]))
          : Object.fromEntries(
              columns.map(({ name, decode }, index) => [
                name,
                decode(row[index]),
              ]),
            ),
      );
      const fields = columns.map(({ name, dataTypeID }) => ({
        name,
        dataTypeID,
      }));
      return {
        command,
        rowCount: fields.length + rows.length > 0 ? rows.length : null,
        rows,
        fields,
      };
    } catch (error) {
      if (error instanceof DatabaseError && this.transaction === "open")
        this.transaction = "failed";
      throw error;
    }
  }

  /** Looks up an enum or `citext`. The node reports only the name, so every type of that name must be one. */
  private textType(connection: Connection, name: string): number | undefined {
    const key = `${name} ${this.config.connectionString}`;
    const sql =
      "SELECT min(oid::int8) FROM pg_type WHERE typname = $1 HAVING bool_and(typtype = 'e' OR typname = 'citext')";
    if (!textTypes.has(key)) {
      for (const [oid] of call(() => connection.query(sql, [encode(name)]))
        .rows)
        textTypes.set(key, Number(oid.val));
    }
    return textTypes.get(key);
  }

  /** Follows the transaction's state, and returns the command that the server will carry out. */
  private track({ command, words }: Statement): string {
    if (!TRANSACTION_COMMANDS.includes(command)) return command;
    const commits =
      this.transaction !== "failed" &&
      (command === "COMMIT" || command === "END");
    const begins = command === "BEGIN" || command === "START";
    const continues =
      words.includes("TO") ||
      (words.includes("CHAIN") && !words.includes("NO"));
    this.transaction = begins || continues ? "open" : "none";
    if (begins) return command;
    return commits ? "COMMIT" : "ROLLBACK";
  }
}

function call<T>(operation: () => T): T {
  try {
    return operation();
  } catch (error) {
    const { val } = payloadOf<string | { val: string | Report }>(error);
    const cause = typeof val === "string" ? val : val.val;
    if (typeof cause === "string") throw new Error(cause);
    const { message, severity, code, detail, extras } = cause;
    throw Object.assign(
      new DatabaseError(message),
      Object.fromEntries(extras),
      { severity, code, detail },
    );
  } finally {
    freeArguments();
  }
}

export { types };
export default { Client, DatabaseError, Pool, types };
