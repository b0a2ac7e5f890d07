import assert from "node:assert/strict";
import { test } from "node:test";
import { app } from "./app.js";

test("refuses an empty note", async () => {
  const response = await app.request("/", { method: "POST", body: " " });
  assert.equal(response.status, 400);
});
