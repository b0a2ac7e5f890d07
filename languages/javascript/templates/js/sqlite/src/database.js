import { Kysely, SqliteDialect } from "kysely";

// The node creates these tables from k8s/migrations.yaml.
/** @typedef {{ notes: { id: import("kysely").Generated<number>, text: string } }} Tables */

/** @type {Kysely<Tables>} */
export const db = new Kysely({
  dialect: new SqliteDialect({
    // The build replaces this package with the node's SQLite. A late import lets tests run without it.
    database: async () =>
      new (await import("better-sqlite3")).default("default"),
  }),
});
