// What WASI's sockets lack is refused.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const net = require("node:net");
const os = require("node:os");

const refusal = { code: "ERR_FEATURE_UNAVAILABLE_ON_PLATFORM" };
const path = `${os.tmpdir()}/case.sock`;

assert.throws(() => net.createServer().listen(path), refusal);
assert.throws(
  () => net.createServer().listen({ port: 0, ipv6Only: true }),
  refusal,
);
assert.throws(() => new net.Socket({ fd: 0 }), refusal);
assert.throws(() => new net.Socket().resetAndDestroy(), refusal);
assert
  .rejects(once(net.connect(path), "connect"), refusal)
  .then(() => console.log("ok"));
