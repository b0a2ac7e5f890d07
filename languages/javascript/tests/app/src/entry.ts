// Becomes `app.ts`. It adds the table's routes to the `http` template, and selects another template by the Pod's name.

import { Hono } from "hono";
import { app as hello } from "./hello.js";
import { app as jsPostgres } from "./js-postgres/app.js";
import { app as jsSqlite } from "./js-sqlite/app.js";
import { routes } from "./routes.js";
import { app as tsPostgres } from "./ts-postgres/app.js";
import { app as tsSqlite } from "./ts-sqlite/app.js";

const NOTES = Object.entries({
  "js-postgres": jsPostgres,
  "js-sqlite": jsSqlite,
  "ts-postgres": tsPostgres,
  "ts-sqlite": tsSqlite,
});

export const app = new Hono<{ Bindings: Record<string, string | undefined> }>();

app.use(async (c, next) => {
  const notes = NOTES.find(([name]) => c.env.HOSTNAME?.startsWith(name));
  return notes ? notes[1].fetch(c.req.raw, c.env) : next();
});
// Node.js lacks the native addon, so it must not load this module.
app.all("/shop/*", async (c) =>
  (await import("./shop/app.js")).app.fetch(c.req.raw),
);
app.route("/", hello).route("/t", routes);
