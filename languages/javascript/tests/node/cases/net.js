// TCP sockets.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const net = require("node:net");
const { buffer } = require("node:stream/consumers");
const {
  dial,
  event,
  host,
  listen,
  run,
  target,
} = require("./support/sockets.js");

const echo = (options) =>
  listen(net.createServer(options, (socket) => socket.pipe(socket)));

run({
  async "writes of each size and encoding keep their order"() {
    const client = net.connect(target(await echo()));
    const chunks = [
      ["a"],
      ["é\ud800"],
      ["é", "latin1"],
      ["6869", "hex"],
      ["b", "utf16le"],
    ];
    chunks.push(
      [Buffer.alloc(3 << 20, "1234567")],
      ["€".repeat(70_000)],
      ...chunks,
    );
    for (const chunk of chunks) client.write(...chunk);
    const expected = Buffer.concat(
      chunks.map((chunk) => Buffer.from(...chunk)),
    );
    assert.ok(expected.equals(await buffer(client.end())));
    assert.deepEqual(
      [client.bytesRead, client.bytesWritten],
      [expected.length, expected.length],
    );
  },

  async "addresses and errors"() {
    const server = await echo();
    const { port } = server.address();
    const client = net.connect(String(port), host);
    const [[peer]] = await Promise.all([
      once(server, "connection"),
      once(client, "connect"),
    ]);
    assert.deepEqual(client.address(), {
      address: peer.remoteAddress,
      family: "IPv4",
      port: peer.remotePort,
    });
    const taken = await event(net.createServer().listen(port, host), "error");
    assert.equal(
      taken.message,
      `listen EADDRINUSE: address already in use ${host}:${port}`,
    );
    server.close();
    const refused = await event(net.connect(port, host), "error");
    assert.equal(refused.message, `connect ECONNREFUSED ${host}:${port}`);
  },

  async "a timeout"() {
    await once(dial(await echo()).setTimeout(5), "timeout");
  },

  async "a server's options"() {
    const server = Object.assign(await echo({ highWaterMark: 100 }), {
      maxConnections: 1,
    });
    dial(server);
    assert.equal(
      (await event(server, "connection")).readableHighWaterMark,
      100,
    );
    dial(server);
    assert.equal(
      (await event(server, "drop")).localPort,
      server.address().port,
    );
  },

  async "a paused socket notices the end"() {
    const server = await listen(net.createServer((socket) => socket.pause()));
    await dial(server).end().all;
  },

  async "a block list"() {
    assert.throws(() => new net.SocketAddress({ address: "x" }), {
      code: "ERR_INVALID_ADDRESS",
    });
    const list = new net.BlockList();
    list.addSubnet("10.0.0.0", 8);
    assert.deepEqual(
      [list.check("10.1.2.3"), list.check("11.0.0.0")],
      [true, false],
    );
  },

  async "unreferenced sockets let the program end"() {
    const server = net.createServer((socket) => socket.unref()).unref();
    await once(server.listen(0, host), "listening");
    await once(net.connect(target(server)).unref(), "connect");
  },
});
