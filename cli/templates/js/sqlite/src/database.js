import { Kysely, SqliteDialect } from "kysely";

// The node creates these tables from k8s/migrations.yaml.
/** @typedef {{ notes: { id: import("kysely").Generated<number>, text: string } }} Tables */

/** @type {Kysely<Tables>} */
export const db = new Kysely({
  dialect: new SqliteDialect({
    // The database exists only in a cluster. A late import lets tests in Node.js load this file.
    database: async () => new (await import("./dhow/sqlite.js")).Database(),
  }),
});
