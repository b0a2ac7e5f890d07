// Cases for the libraries that the docs list as working. Natively, `pg` is the package itself.

import { gcm } from "@noble/ciphers/aes.js";
import { sha3_256 } from "@noble/hashes/sha3.js";
import { drizzle } from "drizzle-orm/node-postgres";
import { date, jsonb, pgTable, serial, timestamp } from "drizzle-orm/pg-core";
import { jwtVerify, SignJWT } from "jose";
import pg from "pg";
import * as z from "zod";
import { hashPassword } from "./password.js";
import type { Case } from "./platform.js";

const KEY = new Uint8Array(32).fill(1);
const AT = new Date("2024-02-29T12:30:00.250Z");
const TEXTS = ['a"\\,{}', null, "NULL", ""];

/** A type, a parameter, and the value that comes back if it differs. */
const VALUES: [string, unknown, unknown?][] = [
  ["bool", false],
  ["int2", -2],
  ["int4", null],
  ["int8", -(2n ** 63n), "-9223372036854775808"],
  ["real", 0.1],
  ["float8", 1e-7],
  ["numeric", "1.50"],
  ["text", "\ufeffé"],
  ["name", "a"],
  ["oid", 7],
  ["time", "10:20:30"],
  [
    "timestamp",
    "2024-02-29 12:30:00.25",
    new Date(2024, 1, 29, 12, 30, 0, 250),
  ],
  ["timestamptz", AT],
  ["json", { a: [1] }],
  ["jsonb", { a: null }],
  ["text[]", TEXTS],
  ["int4[]", []],
  ["bool[]", [true, null, false]],
  ["float8[]", [0.5]],
  ["uuid[]", ["01234567-89ab-cdef-0123-456789abcdef"]],
  ["pg_temp.mood", "ok"],
];

/** A statement, and its command and row count or its error. */
const STATEMENTS: [string, string][] = [
  ["CREATE TEMP TABLE t (a text CONSTRAINT u UNIQUE)", "CREATE null"],
  [
    "INSERT INTO t VALUES ('returning;'), ($x$;'$x$), (E'\\';') -- returning",
    "INSERT 3",
  ],
  [
    "/* a /* b; */ select */ WITH w AS (SELECT 1) UPDATE t SET a = a || 'x'",
    "UPDATE 3",
  ],
  ["WITH w AS (DELETE FROM t RETURNING a) SELECT * FROM w", "SELECT 3"],
  ["INSERT INTO t VALUES ('a'); INSERT INTO t VALUES ('a')", "23505 u"],
  ["INSERT INTO t VALUES ('a') RETURNING a; (SELECT 1);", "INSERT 1,SELECT 1"],
  ["BEGIN", "BEGIN null"],
  ["INSERT INTO t VALUES ('a')", "23505 u"],
  ["COMMIT", "ROLLBACK null"],
];

const connected =
  (use: (client: pg.Client) => Promise<unknown>): Case[1] =>
  async (env) => {
    const client = new pg.Client({ connectionString: env.DATABASE_URL });
    await client.connect();
    return use(client).finally(() => client.end());
  };

export const libraries: Case[] = [
  [
    "long password",
    () => hashPassword("p".repeat(200), 1100),
    "e59abf0f440a391e50d96e74a3ebf3eaaa41b0529b6307c844e460c180ba53e24bdd085568c84bf6c030debd0951a0d65afb29e8588ccb950e22c006224a8251",
  ],
  [
    "zod",
    () =>
      ["a@example.com", "a"].map(
        (a) => z.object({ a: z.email() }).safeParse({ a }).success,
      ),
    [true, false],
  ],
  [
    "zod emoji",
    () => ["😀", "a"].map((a) => z.emoji().safeParse(a).success),
    [true, false],
  ],
  [
    "jose",
    async () =>
      (
        await jwtVerify(
          await new SignJWT({ a: 1 })
            .setProtectedHeader({ alg: "HS256" })
            .sign(KEY),
          KEY,
        )
      ).payload,
    { a: 1 },
  ],
  [
    "@noble/ciphers",
    () => gcm(KEY, KEY).decrypt(gcm(KEY, KEY).encrypt(KEY)),
    KEY,
  ],
  [
    "@noble/hashes",
    () => [...sha3_256(new Uint8Array()).slice(0, 2)],
    [0xa7, 0xff],
  ],
  [
    "pg values",
    connected(async (client) => {
      await client.query("CREATE TYPE pg_temp.mood AS ENUM ('ok')");
      const text = `SELECT ${VALUES.map(([type], index) => `$${index + 1}::${type}`)}`;
      return (
        await client.query({
          text,
          rowMode: "array",
          values: VALUES.map(([, value]) => value),
        })
      ).rows[0];
    }),
    VALUES.map((row) => row.at(-1)),
  ],
  [
    "pg bytes",
    connected(async (client) => [
      ...(await client.query("SELECT $1::bytea AS a", [Uint8Array.of(0, 255)]))
        .rows[0].a,
    ]),
    [0, 255],
  ],
  [
    "pg statements",
    connected(async (client) => {
      const found: string[] = [];
      for (const [text] of STATEMENTS) {
        found.push(
          await client.query(text).then(
            (result) =>
              `${[result].flat().map((it) => `${it.command} ${it.rowCount}`)}`,
            (error) => `${error.code} ${error.constraint}`,
          ),
        );
      }
      return found;
    }),
    STATEMENTS.map(([, expected]) => expected),
  ],
  [
    "drizzle-orm",
    connected(async (client) => {
      await client.query(
        "CREATE TEMP TABLE d (id serial, plain timestamp, zoned timestamptz, day date, tree jsonb)",
      );
      const table = pgTable("d", {
        id: serial(),
        plain: timestamp(),
        zoned: timestamp({ withTimezone: true }),
        day: date(),
        tree: jsonb(),
      });
      const db = drizzle(client);
      await db.transaction((it) =>
        it
          .insert(table)
          .values({ plain: AT, zoned: AT, day: "2024-02-29", tree: [1] }),
      );
      return db.select().from(table);
    }),
    [{ id: 1, plain: AT, zoned: AT, day: "2024-02-29", tree: [1] }],
  ],
];
