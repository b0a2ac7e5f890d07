import { type Generated, Kysely, SqliteDialect } from "kysely";

// The node creates these tables from k8s/migrations.yaml.
type Tables = { notes: { id: Generated<number>; text: string } };

export const db = new Kysely<Tables>({
  dialect: new SqliteDialect({
    // The build replaces this package with the node's SQLite. A late import lets tests run without it.
    database: async () =>
      new (await import("better-sqlite3")).default("default"),
  }),
});
