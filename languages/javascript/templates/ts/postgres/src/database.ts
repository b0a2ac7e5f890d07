import { type Generated, Kysely, PostgresDialect, sql } from "kysely";
// The build replaces `pg` with a client for the node's connection pool. Tests in Node.js use the package itself.
import pg from "pg";
import { migrations } from "./migrations.js";

type Tables = {
  notes: { id: Generated<number>; text: string };
  schema_migrations: { name: string };
};

let migrated: Kysely<Tables> | undefined;

/** Returns the database. An instance's first call applies new migrations, under a lock. */
export async function database(url?: string): Promise<Kysely<Tables>> {
  if (migrated) return migrated;
  if (!url) throw new Error("DATABASE_URL is not set");
  const pool = new pg.Pool({ connectionString: url });
  const db = new Kysely<Tables>({ dialect: new PostgresDialect({ pool }) });
  await db.transaction().execute(async (transaction) => {
    await sql`SELECT pg_advisory_xact_lock(hashtext('schema_migrations'))`.execute(
      transaction,
    );
    await sql`CREATE TABLE IF NOT EXISTS schema_migrations (name text PRIMARY KEY)`.execute(
      transaction,
    );
    const applied = await transaction
      .selectFrom("schema_migrations")
      .select("name")
      .execute();
    for (const [name, script] of migrations) {
      if (applied.some((row) => row.name === name)) continue;
      await sql.raw(script).execute(transaction);
      await transaction
        .insertInto("schema_migrations")
        .values({ name })
        .execute();
    }
  });
  migrated = db;
  return db;
}
