// Servers, raw clients and a runner for the cases of `net` and `http`.

const { once } = require("node:events");
const http = require("node:http");
const net = require("node:net");

/** Only a check that hangs reaches it. */
const DEADLINE_MS = 30_000;

const host = "127.0.0.1";
const cleanups = [];

async function listen(server) {
  await once(server.listen(0, host), "listening");
  server.on("connection", (socket) => cleanups.push(() => socket.destroy()));
  cleanups.push(() => server.close());
  return server;
}

const serve = (handler, options = {}) =>
  listen(http.createServer(options, handler));
const target = (server, more) => ({
  host,
  port: server.address().port,
  ...more,
});

/** Like `once`, but an error does not end the wait. */
const event = (emitter, name) =>
  new Promise((resolve) => emitter.once(name, resolve));

/** Sends text. `all` is what arrives until the connection closes, and `until` waits for a part of it. */
function dial(server, text = "", options = {}) {
  const socket = net.connect(target(server, options)).on("error", () => {});
  let received = "";
  socket.on("data", (data) => {
    received += data.toString("latin1");
  });
  socket.write(text, "latin1");
  cleanups.push(() => socket.destroy());
  return Object.assign(socket, {
    all: event(socket, "close").then(() => received),
    async until(part) {
      while (!received.includes(part)) await event(socket, "data");
      return received;
    },
  });
}

async function run(checks) {
  for (const [name, check] of Object.entries(checks)) {
    console.log(name);
    const deadline = setTimeout(() => {
      throw new Error(`"${name}" hangs`);
    }, DEADLINE_MS);
    await check();
    clearTimeout(deadline);
    for (const cleanup of cleanups.splice(0)) cleanup();
  }
  console.log("ok");
}

module.exports = { dial, event, host, listen, run, serve, target };
