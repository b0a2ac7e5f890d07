// Migrates both databases. Like many scripts, it does not await its main function.

import { migrate as migrateSqlite } from "drizzle-orm/better-sqlite3/migrator";
import { migrate as migratePostgres } from "drizzle-orm/node-postgres/migrator";
import { postgres, sqlite } from "./databases.js";

async function main([folder = "drizzle", ...rest]: string[]): Promise<void> {
  if (rest.length > 0) {
    console.error("usage: migrate.ts [FOLDER]");
    process.exitCode = 2;
    return;
  }
  // A rejection that has a handler must not end the command.
  await postgres.execute("SELECT nonsense").catch(() => {});
  await new Promise((resolve) => setTimeout(resolve, 1));
  await migratePostgres(postgres, { migrationsFolder: `${folder}/postgres` });
  migrateSqlite(sqlite, { migrationsFolder: `./${folder}/sqlite` });
  console.log("migrated");
}

main(process.argv.slice(2));
