// The server and the client of `http`.

const assert = require("node:assert/strict");
const { AsyncLocalStorage } = require("node:async_hooks");
const { once } = require("node:events");
const http = require("node:http");
const net = require("node:net");
const { text } = require("node:stream/consumers");
const {
  dial,
  event,
  listen,
  run,
  serve,
  target,
} = require("./support/sockets.js");

const get = (path, more = "") =>
  `GET ${path} HTTP/1.1\r\nHost: a\r\n${more}\r\n`;
const CLOSE = "Connection: close\r\n";
const response = async (request) => (await once(request.end(), "response"))[0];

run({
  async "`Content-Disposition` keeps its bytes"() {
    const name = Buffer.from("bår").toString("latin1");
    const server = await serve((req, res) => {
      if (req.url === "/sized") res.setHeader("Content-Length", 1);
      res.setHeader("Content-Disposition", name);
      if (req.url === "/chunked") res.write("a");
      res.end("a");
    });
    for (const path of ["/sized", "/chunked", "/implicit"])
      assert.match(
        await dial(server, get(path, CLOSE)).all,
        new RegExp(`: ${name}\r`),
        path,
      );
  },

  async "a server refuses malformed hints, and an encoding"() {
    const server = await serve((req, res) => {
      for (const link of ["</>; ", "</>; a b"])
        assert.throws(() => res.writeEarlyHints({ link }), {
          code: "ERR_INVALID_ARG_VALUE",
        });
      assert.throws(() => req.socket.setEncoding("utf8"), {
        code: "ERR_HTTP_SOCKET_ENCODING",
      });
      res.writeEarlyHints({ link: '</a>; rel=preload; as="style"' });
      res.end();
    });
    assert.match(await dial(server, get("/", CLOSE)).all, /103 .*200 /s);
  },

  async "a paused request keeps its listeners after the answer"() {
    const server = await serve();
    dial(server, `${get("/", "Content-Length: 1\r\n")}a`);
    const request = await new Promise((resolve) =>
      server.on("request", (req, res) =>
        req.on("data", () => res.end(() => resolve(req.pause()))),
      ),
    );
    assert.equal(request.listenerCount("data"), 1);
  },

  async "the client sends what it is given"() {
    const server = await serve(async (req, res) => {
      const body = await text(req);
      res.setHeader("Set-Cookie", ["a=1", "b=2"]);
      res.end(
        JSON.stringify([
          req.url,
          req.headers.host,
          req.headers.name,
          req.headers.empty,
          body,
          req.trailers,
        ]),
      );
    });
    const headers = { Host: "other", Empty: "", Name: "\xe9 " };
    const request = http.request(
      target(server, { method: "PUT", path: "/a/../%2e", headers }),
    );
    request.write("€");
    request.addTrailers({ Sum: "1" });
    const res = await response(request);
    assert.deepEqual(JSON.parse(await text(res)), [
      "/a/../%2e",
      "other",
      "\xe9",
      "",
      "€",
      { sum: "1" },
    ]);
    assert.deepEqual(res.headers["set-cookie"], ["a=1", "b=2"]);
  },

  async "the end of a response"() {
    const rows = [
      ["GET", "200 OK\r\n\r\nabc", "abc"],
      ["HEAD", "200 OK\r\nContent-Length: 9\r\n\r\n", ""],
      ["GET", "200 OK\r\nContent-Length: 9\r\n\r\nabc", "ECONNRESET"],
      ["GET", "100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\nabc", "abc"],
      ["GET", "x", "HPE_INVALID_STATUS"],
    ];
    for (const [method, answer, expected] of rows) {
      const server = await listen(
        net.createServer((it) =>
          it.once("data", () => it.end(`HTTP/1.1 ${answer}`)),
        ),
      );
      const body = response(
        http.request(target(server, { method, agent: false })),
      ).then(text);
      assert.equal(await body.catch((error) => error.code), expected);
    }
  },

  async "a reused connection has the new context, and repeats no request"() {
    let count = 0;
    const server = await serve((req, res) =>
      ++count === 3 ? req.destroy() : res.end(),
    );
    const options = target(server, {
      method: "POST",
      agent: new http.Agent({ keepAlive: true }),
    });
    const storage = new AsyncLocalStorage();
    const seen = [];
    for (const id of [1, 2, 3]) {
      const request = storage.run(id, () => http.request(options).end());
      const note = (result) =>
        seen.push(`${storage.getStore()} ${request.reusedSocket} ${result}`);
      request
        .on("response", (res) => note(res.resume().statusCode))
        .on("error", (error) => note(error.code));
      await event(request, "close");
    }
    assert.deepEqual(seen, ["1 false 200", "2 true 200", "3 true ECONNRESET"]);
  },

  async "a request does not inherit the context of the last one"() {
    const storage = new AsyncLocalStorage();
    const server = await serve((req, res) =>
      storage.run(req.url, (old) => res.end(`[${old}]`), storage.getStore()),
    );
    assert.match(
      await dial(server, get("/1") + get("/2", CLOSE)).all,
      /\[undefined\]$/,
    );
  },

  async "`enterWith` lasts while the body arrives"() {
    const storage = new AsyncLocalStorage();
    const server = await serve((req, res) => {
      storage.enterWith("kept");
      req.on("data", () => res.end(storage.getStore()));
    });
    const client = dial(server, get("/", `${CLOSE}Content-Length: 1\r\n`));
    await once(server, "request");
    client.write("a");
    assert.match(await client.all, /kept$/);
  },

  async "an upgrade"() {
    const server = await serve();
    server.on("upgrade", (_req, socket, head) =>
      socket.pipe(socket).write(head),
    );
    const client = dial(
      server,
      `${get("/", "Connection: upgrade\r\nUpgrade: x\r\nContent-Length: 1\r\n")}abc`,
    );
    await client.until("c");
    assert.equal(await client.end("d").all, "abcd");
  },

  async "a client that closes its half"() {
    const server = await serve((req, res) =>
      req.socket.prependListener("end", () => res.end(Buffer.alloc(8 << 20))),
    );
    const client = net.connect(target(server)).end(get("/"));
    await once(client.resume(), "close");
    assert.ok(client.bytesRead > 8 << 20);
  },

  async "pipelined requests"() {
    const answer = (req, res) => res.end(req.url.padStart(200));
    const server = await serve(answer, { highWaterMark: 1000 });
    const client = dial(server, get("/").repeat(10) + get("/a"));
    await client.until(" /a");
    client.write(get("/b", CLOSE));
    assert.equal((await client.all).match(/200 OK/g).length, 12);
  },

  async "`close` waits for a request that has begun"() {
    const server = await serve((req, res) => res.end(req.url));
    const [idle, busy] = [
      dial(server, get("/a")),
      dial(server, `${get("/a")}G`),
    ];
    await Promise.all([idle.until("/a"), busy.until("/a")]);
    const closed = once(server.close(), "close");
    await idle.all;
    busy.write(get("/b", CLOSE).slice(1));
    assert.match(await busy.all, /\/b$/);
    await closed;
  },

  async "a response"() {
    const server = await serve(undefined, { uniqueHeaders: ["b"] });
    const client = dial(server, get("/", "Expect: 100-continue\r\n"));
    const [, res] = await once(server, "checkContinue");
    assert.throws(() => res.writeHead(99), {
      code: "ERR_HTTP_INVALID_STATUS_CODE",
    });
    assert.throws(() => res.setHeader("a", "\r\n"), {
      code: "ERR_INVALID_CHAR",
    });
    assert.throws(() => res.setHeader("a b", ""), {
      code: "ERR_INVALID_HTTP_TOKEN",
    });
    res.setHeader("a", 1).appendHeader("a", 2).setHeader("b", [1, 2]).end();
    assert.match(
      await client.all,
      /a: 1\r\na: 2\r\nb: 1; 2\r\n.*Connection: close/s,
    );
    assert.deepEqual([res.closed, res.errored], [true, null]);
  },
});
