// A customer's visit to the Express application, with bad input in between.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createRequire } from "node:module";
import net from "node:net";
import path from "node:path";

const BYTES = Buffer.alloc(300_000, Buffer.from([0, 13, 10, 45, 45, 200, 255]));

/**
 * Returns all answers, without what depends on time or chance.
 * @param {string} origin
 * @param {() => unknown} stop Sends SIGTERM to the server.
 */
export async function visit(origin, stop) {
  const signal = AbortSignal.timeout(120_000);
  /** @type {unknown[]} */
  const answers = [];
  let cookie = "";

  /** @type {(status: number, target: string, init?: RequestInit) => Promise<void>} */
  const ask = async (status, target, init = {}) => {
    const response = await fetch(origin + target, {
      method: init.body === undefined ? "GET" : "POST",
      body: init.body,
      headers: { cookie, ...init.headers },
      redirect: "manual",
      signal,
    });
    const body = summary(Buffer.from(await response.arrayBuffer()));
    assert.equal(response.status, status, `${origin}${target}: ${body}`);
    const headers = Object.fromEntries(response.headers);
    cookie = headers["set-cookie"]?.split(";")[0] ?? cookie;
    headers["set-cookie"] &&= headers["set-cookie"].replace(cookie, "session");
    for (const name of headers["last-modified"]
      ? ["date", "last-modified", "etag"]
      : ["date"])
      headers[name] &&= "set";
    answers.push({ target, headers, body });
  };

  const order = json(
    JSON.stringify({ item: "thé 🍵", due: "2024-02-29T07:08:09.120+02:00" }),
  );
  await ask(200, "/hours.txt");
  await ask(206, "/hours.txt", { headers: { range: "bytes=5-8" } });
  await ask(404, "/..%2fserver.js");
  await ask(401, "/orders", order);
  await ask(303, "/login", { body: new URLSearchParams({ name: "Zoë" }) });
  await ask(200, "/");

  await ask(200, "/uploads", form(BYTES));
  await ask(200, "/photo.bin");
  await ask(500, "/uploads", form(Buffer.alloc((1 << 20) + 1)));
  await ask(400, "/echo", json("{"));
  await ask(413, "/echo", json(`"${"x".repeat(200_000)}"`));
  await ask(500, "/echo", json("[".repeat(40_000) + "]".repeat(40_000)));
  for (const rest of [
    "Content-Length: 100\r\n\r\n[1]",
    "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    `Large: ${"x".repeat(17_000)}`,
  ]) {
    const { hostname, port } = new URL(origin);
    const socket = net.connect({ host: hostname, port: Number(port), signal });
    socket.end(
      `POST /echo HTTP/1.1\r\nHost: shop\r\nContent-Type: application/json\r\n${rest}`,
    );
    answers.push(String(await once(socket, "data", { signal })));
    socket.destroy();
  }

  const WebSocket = createRequire(path.resolve("package.json"))("ws");
  const socket = new WebSocket(origin);
  await once(socket, "open", { signal });
  for (const cause of [
    () => socket.send(BYTES),
    () => ask(201, "/orders", order),
  ]) {
    const [[data, isBinary]] = await Promise.all([
      once(socket, "message", { signal }),
      cause(),
    ]);
    answers.push({ message: summary(data), isBinary });
  }
  await ask(500, "/orders", order);
  await ask(204, "/logout", { body: "" });
  await ask(401, "/orders", order);

  stop();
  return [...answers, String(await once(socket, "close", { signal }))];
}

/** @param {Buffer} bytes */
function summary(bytes) {
  return bytes.length < 1000
    ? bytes.toString()
    : createHash("sha256").update(bytes).digest("hex");
}

/** @param {string} body */
function json(body) {
  return { body, headers: { "content-type": "application/json" } };
}

/** @param {Buffer} bytes */
function form(bytes) {
  const body = new FormData();
  body.set("title", "Café");
  body.set("file", new Blob([bytes]), "photo.bin");
  return { body };
}
