import { type Generated, Kysely, SqliteDialect } from "kysely";

// The node creates these tables from k8s/migrations.yaml.
type Tables = { notes: { id: Generated<number>; text: string } };

export const db = new Kysely<Tables>({
  dialect: new SqliteDialect({
    // The database exists only in a cluster. A late import lets tests in Node.js load this file.
    database: async () => new (await import("./dhow/sqlite.js")).Database(),
  }),
});
