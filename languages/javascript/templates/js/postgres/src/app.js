import { Hono } from "hono";
import { database } from "./database.js";

/** @type {Hono<{ Bindings: { DATABASE_URL?: string } }>} */
export const app = new Hono();

app.get("/", async (c) => {
  const db = await database(c.env.DATABASE_URL);
  const notes = db.selectFrom("notes").select(["id", "text"]).orderBy("id");
  return c.json(await notes.execute());
});

app.post("/", async (c) => {
  const text = await c.req.text();
  if (text.trim() === "") return c.text("the note is empty\n", 400);
  const db = await database(c.env.DATABASE_URL);
  await db.insertInto("notes").values({ text }).execute();
  return c.body(null, 201);
});

app.get("/healthz", (c) => c.text("ok\n"));
