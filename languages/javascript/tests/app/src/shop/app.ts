// A small application with Drizzle.

import Database from "better-sqlite3";
import { sql } from "drizzle-orm";
import { Hono } from "hono";
import { orders, postgres, products, sqlite } from "./databases.js";

export const app = new Hono().basePath("/shop");

app.post("/sqlite", async (c) => {
  const name = await c.req.text();
  sqlite.insert(products).values({ name }).run();
  let code: unknown;
  try {
    sqlite.transaction((transaction) => {
      transaction.insert(products).values({ name: "rolled back" }).run();
      transaction.insert(products).values({ name }).run();
    });
  } catch (error) {
    code = (error as { code: string }).code;
  }
  // As the key of an object, the column `0` would move to the front.
  const columns = { id: products.id, name: products.name, zero: sql`0` };
  const named = sqlite.$client.prepare(
    "SELECT ?, @name, 'a:b' WHERE @name = :same",
  );
  return c.json([
    sqlite.select(columns).from(products).all(),
    code,
    named.raw().get(1, { same: name, name }),
  ]);
});

app.post("/files", async (c) => {
  const db = sqlite.$client;
  await db.backup("data/copy.db");
  db.exec("VACUUM INTO 'data/vacuumed.db'; ATTACH 'data/vacuumed.db' AS other");
  const copy = new Database("/data/copy.db", { readonly: true });
  const endless = db
    .prepare(
      "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x FROM c",
    )
    .pluck();
  let sum = 0;
  for (const x of endless.iterate() as Iterable<number>) {
    if (x > 2500) break;
    sum += x;
  }
  const attempts = [
    () => copy.prepare("SELECT name FROM products").pluck().get(),
    () => db.prepare("SELECT name FROM other.products").pluck().get(),
    () => copy.exec("DELETE FROM products"),
    () => new Database("data/missing.db", { fileMustExist: true }),
    () => [sum, endless.get()],
  ];
  return c.json(
    attempts.map((attempt) => {
      try {
        return attempt();
      } catch (error) {
        return (error as { code: string }).code;
      }
    }),
  );
});

app.post("/postgres", async (c) => {
  const at = "2024-02-29 07:08:09.12";
  const order = { name: await c.req.text(), zoned: `${at}+02`, plain: at };
  return c.json(await postgres.insert(orders).values(order).returning());
});
