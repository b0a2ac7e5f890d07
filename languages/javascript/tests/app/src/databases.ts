// The routes for PostgreSQL and SQLite, through Kysely.

import { Hono } from "hono";
import {
  type Dialect,
  Kysely,
  PostgresDialect,
  type SqliteDatabase,
  SqliteDialect,
  sql,
} from "kysely";
import pg from "pg";

/** Node.js substitutes its own driver. */
export const drivers = {
  sqlite: async (): Promise<SqliteDatabase> =>
    new (await import("better-sqlite3")).default("default"),
};

export const roundTrips = new Hono<{ Bindings: Record<string, string> }>();

roundTrips.post("/postgres", async (c) => {
  const pool = new pg.Pool({ connectionString: c.env.DATABASE_URL });
  const { rows } = await pool.query(
    "SELECT ssl AS tls FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
  );
  return c.json({
    ...rows[0],
    ...(await roundTrip(new PostgresDialect({ pool }), await c.req.text())),
  });
});

roundTrips.post("/sqlite", async (c) =>
  c.json(
    await roundTrip(
      new SqliteDialect({ database: drivers.sqlite }),
      await c.req.text(),
    ),
  ),
);

async function roundTrip(dialect: Dialect, text: string): Promise<object> {
  const db = new Kysely<{ trips: { id: string; text: string } }>({ dialect });
  const id = crypto.randomUUID();
  await sql`CREATE TABLE IF NOT EXISTS trips (id text, text text)`.execute(db);
  const row = await db
    .insertInto("trips")
    .values({ id, text })
    .returning("text")
    .executeTakeFirst();
  const transaction = await db.startTransaction().execute();
  await transaction.insertInto("trips").values({ id, text }).execute();
  await transaction.rollback().execute();
  const { numDeletedRows } = await db
    .deleteFrom("trips")
    .where("id", "=", id)
    .executeTakeFirst();
  return { ...row, rolled_back: numDeletedRows === 1n };
}
