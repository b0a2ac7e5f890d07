// A server gives Node's result for bad input, and goes on.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { dial, event, run, serve } = require("./support/sockets.js");

const POST = "POST / HTTP/1.1\r\nHost: a\r\n";
const CHUNKED = `${POST}Transfer-Encoding: chunked\r\n`;
const LAST = "GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
const LONG = "x".repeat(17_000);
const IMPATIENT = {
  headersTimeout: 50,
  requestTimeout: 100,
  connectionsCheckingInterval: 10,
};

const MALFORMED = [
  [
    `${POST}Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n`,
    400,
  ],
  [`${CHUNKED}Content-Length: 5\r\n\r\n0\r\n\r\n`, 400],
  [`${POST}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab`, 400],
  [`${POST}Content-Length: -1\r\n\r\n`, 400],
  [`${POST}Transfer-Encoding: gzip\r\n\r\n`, 400],
  [`${POST}Name : value\r\n\r\n`, 400],
  [`${POST}Name: a\nb: c\r\n\r\n`, 400],
  [`${CHUNKED}\r\nz\r\n`, 400],
  ["GET / HTTP/1.1\r\n\r\n", 400],
  ["\x16\x03\x01", 400],
  [`${POST}Name: ${LONG}\r\n\r\n`, 431],
  [`GET /${LONG}`, 431],
  [`${CHUNKED}\r\n0\r\nName: ${LONG}`, 431],
  [`${CHUNKED}\r\n1;${LONG}`, 413],
];

const afterBody = (req, res) => req.resume().on("end", () => res.end(req.url));
const atOnce = (req, res) => res.end(req.url);

run({
  async "malformed requests"() {
    const server = await serve(afterBody);
    for (const [text, status] of MALFORMED)
      assert.equal(
        (await dial(server, text).all).slice(0, 12),
        `HTTP/1.1 ${status}`,
        text.slice(0, 90),
      );
    assert.match(await dial(server, LAST).all, /last$/);
  },

  async "a cut upload"() {
    const server = await serve();
    const client = dial(server, `${POST}Content-Length: 100\r\n\r\nabc`);
    const [req] = await once(server, "request");
    const seen = [];
    for (const name of ["end", "aborted", "error"])
      req.on(name, (error) => seen.push(error?.code ?? name));
    client.destroy();
    await event(req.resume(), "close");
    assert.deepEqual([seen, req.complete], [["aborted", "ECONNRESET"], false]);
  },

  async "clients that never finish"() {
    const server = await serve(afterBody, IMPATIENT);
    const clients = [POST, `${POST}Content-Length: 9\r\n\r\nabc`].map((text) =>
      dial(server, text),
    );
    for (const client of clients)
      assert.match(await client.all, /^HTTP\/1.1 408/);
  },

  async "a slow body after an early answer"() {
    const server = await serve(atOnce, { ...IMPATIENT, keepAliveTimeout: 0 });
    dial(server, `${POST}Content-Length: 9\r\n\r\nabc`);
    const [error] = await once(server, "clientError");
    assert.deepEqual(
      [error.code, error.message],
      ["ERR_HTTP_REQUEST_TIMEOUT", "Request timeout"],
    );
  },

  async "an empty line on an idle connection"() {
    const server = await serve(atOnce, {
      keepAliveTimeout: 100,
      keepAliveTimeoutBuffer: 0,
    });
    const client = dial(server, `${POST}\r\n`);
    await client.until("200 OK");
    client.write("\r\n");
    await client.all;
  },

  async "data after an error does not reach another connection"() {
    const server = await serve(atOnce);
    const bad = dial(server, "?");
    await once(server, "clientError");
    dial(server);
    await once(server, "connection");
    bad.write(LAST);
    const [error] = await Promise.race([
      once(server, "clientError"),
      once(server, "request"),
    ]);
    assert.equal(error.code, "HPE_INVALID_METHOD");
  },

  async "a body that nobody reads"() {
    const server = await serve((req, res) => setImmediate(atOnce, req, res));
    const client = dial(
      server,
      `${POST}Content-Length: 500000\r\n\r\n${"x".repeat(500_000)}${LAST}`,
    );
    assert.match(await client.all, /last$/);
  },
});
