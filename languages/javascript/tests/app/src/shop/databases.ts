// The shop's two databases, opened at the top level.

import { drizzle as openSqlite } from "drizzle-orm/better-sqlite3";
import { drizzle as openPostgres } from "drizzle-orm/node-postgres";
import * as pg from "drizzle-orm/pg-core";
import { integer, sqliteTable, text } from "drizzle-orm/sqlite-core";

export const sqlite = openSqlite("data/shop.db");
export const products = sqliteTable("products", {
  id: integer().primaryKey(),
  name: text().notNull(),
});

export const postgres = openPostgres(`${process.env.DATABASE_URL}`);
export const orders = pg.pgTable("orders", {
  name: pg.text().notNull(),
  zoned: pg.timestamp({ mode: "string", withTimezone: true }),
  plain: pg.timestamp({ mode: "string" }),
});
