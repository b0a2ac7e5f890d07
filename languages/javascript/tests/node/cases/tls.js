const assert = require("node:assert/strict");
const { constants } = require("node:crypto");
const { once } = require("node:events");
const https = require("node:https");
const net = require("node:net");
const { buffer, text } = require("node:stream/consumers");
const tls = require("node:tls");
const { issue } = require("./support/certificates.js");

const host = "127.0.0.1";
const root = issue("root", { isAuthority: true });
const leaf = (options) =>
  issue("a.test", { by: root, hosts: ["a.test", host], ...options });
const good = leaf();

async function listen(server) {
  await once(server.listen(0, host), "listening");
  return { host, port: server.address().port, ca: root.cert };
}

/** Returns the echo, or the error's code. A refused server must get no data. */
async function attempt(identity, options) {
  let received = "";
  const server = tls.createServer(identity, (socket) =>
    socket
      .on("error", () => {})
      .on("data", (bytes) => {
        received += bytes;
        socket.end(bytes);
      }),
  );
  const socket = tls.connect({
    ...(await listen(server)),
    servername: "a.test",
    ...options,
  });
  socket.write("echo");
  const result = await text(socket).catch((error) => error.code);
  await once(server.close(), "close");
  assert.equal(received, result === "echo" ? "echo" : "");
  return result || "closed";
}

async function keysAndCiphers() {
  for (const ciphers of ["FOO", "aes256-sha"])
    assert.throws(() => tls.createServer({ ciphers }), {
      code: "ERR_SSL_NO_CIPHER_MATCH",
    });
  // Mail clients pass this one.
  assert.equal(await attempt(good, { ciphers: "SSLv3" }), "echo");

  const logs = [[], []];
  const server = tls.createServer(good, (socket) => socket.end());
  server.on("keylog", (line) => logs[0].push(`${line}`));
  const socket = tls.connect(await listen(server));
  await text(socket.on("keylog", (line) => logs[1].push(`${line}`)));
  server.close();
  assert.match(
    logs[0].sort()[0],
    /^CLIENT_HANDSHAKE_TRAFFIC_SECRET \w{64} \w{96}\n$/,
  );
  assert.deepEqual(logs[0], logs[1].sort());
}

async function verification() {
  const middle = issue("middle", { by: root, isAuthority: true });
  const own = issue("a.test", { isAuthority: true });
  const pinned = issue("pinned");
  const expired = issue("expired", { isAuthority: true, days: [-2, -1] });
  const narrow = issue("narrow", { isAuthority: true, permits: "b.test" });
  const impostor = issue("root", { isAuthority: true });
  const mutual = { ...good, requestCert: true, ca: root.cert };
  const refused = /^(?!echo)/;
  for (const [name, identity, options, expected] of [
    ["a name", good, {}, /echo/],
    ["an address", good, { servername: "" }, /echo/],
    ["TLS 1.2", good, { maxVersion: "TLSv1.2" }, /echo/],
    ["an intermediate", leaf({ by: middle }), {}, /echo/],
    ["version 1", leaf({ isVersion1: true }), {}, /echo/],
    ["a trusted leaf", own, { ca: [root.cert, Buffer.from(own.cert)] }, /echo/],
    ["no verification", own, { rejectUnauthorized: false }, /echo/],
    [
      "only false turns it off",
      own,
      { rejectUnauthorized: undefined },
      /DEPTH_ZERO_SELF_SIGNED_CERT/,
    ],
    [
      "the default roots",
      good,
      { ca: undefined },
      /UNABLE_TO_VERIFY_LEAF_SIGNATURE/,
    ],
    [
      "a sent root",
      { ...good, cert: good.cert + root.cert },
      { ca: [] },
      /SELF_SIGNED_CERT_IN_CHAIN/,
    ],
    [
      "a partial chain",
      leaf({ by: middle }),
      { ca: middle.cert },
      /UNABLE_TO_GET_ISSUER_CERT$/,
    ],
    ["another name", good, { servername: "b.test" }, /ALTNAME_INVALID/],
    [
      "a name with a comma",
      leaf({ hosts: ["b.test, DNS:a.test"] }),
      {},
      refused,
    ],
    [
      "its own check",
      good,
      {
        checkServerIdentity: (_, it) =>
          Object.assign(new Error(), { code: it.issuerCertificate.subject.CN }),
      },
      /root/,
    ],
    ["expired", leaf({ days: [-2, -1] }), {}, /CERT_HAS_EXPIRED/],
    [
      "early",
      leaf({ days: [1, 2], isVersion1: true }),
      {},
      /CERT_NOT_YET_VALID/,
    ],
    [
      "an expired root",
      leaf({ by: expired }),
      { ca: expired.cert },
      /CERT_HAS_EXPIRED/,
    ],
    ["another purpose", leaf({ isClient: true }), {}, /INVALID_PURPOSE/],
    ["another key", leaf({ by: impostor }), {}, refused],
    [
      "another key, version 1",
      leaf({ by: impostor, isVersion1: true }),
      {},
      refused,
    ],
    [
      "an issuer that is a leaf",
      leaf({ by: issue("b.test", { by: root }) }),
      {},
      refused,
    ],
    [
      "a trusted issuer that is a leaf",
      leaf({ by: pinned }),
      { ca: pinned.cert },
      refused,
    ],
    ["a constrained name", leaf({ by: narrow }), { ca: narrow.cert }, refused],
    [
      "a constrained common name",
      leaf({ by: narrow, hosts: undefined }),
      { ca: narrow.cert },
      refused,
    ],
    [
      "no common version",
      { ...good, maxVersion: "TLSv1.2" },
      { minVersion: "TLSv1.3" },
      refused,
    ],
    [
      "a forbidden version",
      { ...good, maxVersion: "TLSv1.2" },
      { secureOptions: constants.SSL_OP_NO_TLSv1_2 },
      refused,
    ],
    ["a known client", mutual, leaf({ isClient: true }), /echo/],
    ["an unknown client", mutual, own, refused],
    ["an anonymous client", mutual, {}, refused],
  ]) {
    const result = await attempt(identity, options);
    assert.match(result, expected, `${name}: ${result}`);
  }
}

function names() {
  for (const [name, subjectaltname, expected] of [
    ["X.a.test.", "DNS:*.A.test", true],
    ["y.x.a.test", "DNS:*.a.test", false],
    ["a.test", "DNS:*.a.test, DNS:*.test", false],
    ["common.test", "DNS:a.test", false],
    ["common.test", "IP Address:127.0.0.1", true],
    ["127.0.0.1", "DNS:127.0.0.1", false],
  ])
    assert.equal(
      !tls.checkServerIdentity(name, {
        subject: { CN: "common.test" },
        subjectaltname,
      }),
      expected,
      name,
    );
}

/** As the clients of databases do. */
async function upgrade() {
  const server = net.createServer({ allowHalfOpen: true }, (plain) => {
    plain.write("S");
    const secure = new tls.TLSSocket(plain, {
      isServer: true,
      secureContext: tls.createSecureContext(good),
    });
    secure.pipe(secure);
  });
  const options = await listen(server);
  const plain = net.connect(options).setEncoding("utf8");
  await once(plain, "data");
  plain.on("data", assert.fail);
  const socket = tls.connect({
    ...options,
    socket: plain,
    maxVersion: "TLSv1.2",
    ciphers: "ECDHE+AESGCM:!AES128",
  });
  await once(socket, "secureConnect");
  assert.deepEqual(
    [socket.authorized, socket.remotePort, socket.getCipher().name],
    [true, options.port, "ECDHE-ECDSA-AES256-GCM-SHA384"],
  );
  await once(socket.setTimeout(1), "timeout");
  const large = Buffer.alloc(300_000, "abcdefg");
  assert.ok(large.equals(await buffer(socket.end(large))));
  server.close();
}

async function requests() {
  const server = https.createServer(good, (request, response) =>
    request.pipe(response),
  );
  const options = { ...(await listen(server)), method: "POST" };
  for (const isReused of [false, true]) {
    const request = https.request(options).end("é");
    const closed = once(request, "close");
    assert.deepEqual(
      [await text((await once(request, "response"))[0]), request.reusedSocket],
      ["é", isReused],
    );
    await closed;
  }
  await assert.rejects(once(https.get({ ...options, ca: [] }), "response"), {
    code: "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
  });
  const signal = AbortSignal.abort();
  await assert.rejects(
    once(tls.connect({ ...options, signal }), "secureConnect"),
    { name: "AbortError" },
  );
  server.close();
}

async function pausedServer() {
  const server = tls.createServer({ ...good, pauseOnConnect: true });
  const client = tls
    .connect({ ...(await listen(server)), rejectUnauthorized: false })
    .on("error", () => {});
  const [socket] = await once(server, "secureConnection");
  assert.ok(socket.isPaused());
  for (const it of [socket, client]) it.destroy();
  server.close();
}

async function otherServers() {
  for (const [answer, code] of [
    ["", "ECONNRESET"],
    ["HTTP/1.1 400 Bad Request\r\n\r\n", /^ERR_SSL_/],
  ]) {
    const server = net.createServer((socket) =>
      socket.on("error", () => {}).once("data", () => socket.end(answer)),
    );
    await assert.rejects(
      once(tls.connect(await listen(server)), "secureConnect"),
      { code },
    );
    server.close();
  }
}

(async () => {
  for (const test of [
    names,
    verification,
    upgrade,
    requests,
    keysAndCiphers,
    pausedServer,
    otherServers,
  ])
    await test();
  console.log("ok");
})();
