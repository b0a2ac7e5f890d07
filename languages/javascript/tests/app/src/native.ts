// Serves the application with Node.js.

import { serve } from "@hono/node-server";
import sqlite, { type JSValue } from "node-sqlite3-wasm";
import { app } from "./app.js";
import { drivers } from "./databases.js";

const database = new sqlite.Database();
drivers.sqlite = async () => ({
  close: () => database.close(),
  prepare: (sql) => ({
    reader: /^select|returning/i.test(sql),
    all: (values) => database.all(sql, values as JSValue[]),
    run: (values) => database.run(sql, values as JSValue[]),
    iterate: (values) => database.all(sql, values as JSValue[]).values(),
  }),
});

serve({
  hostname: "127.0.0.1",
  port: Number(process.env.PORT),
  overrideGlobalObjects: false,
  fetch: (request, { incoming }) =>
    app.fetch(request, {
      ...process.env,
      CLIENT: incoming.socket.remoteAddress,
    }),
});
