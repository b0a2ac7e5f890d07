const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const https = require("node:https");
const net = require("node:net");
const os = require("node:os");
const { text } = require("node:stream/consumers");
const tls = require("node:tls");
const { issue } = require("./support/certificates.js");

const host = "127.0.0.1";
const code = "ERR_FEATURE_UNAVAILABLE_ON_PLATFORM";
const REFUSED = {
  crl: "x",
  pfx: "x",
  sigalgs: "x",
  ciphers: "TLS_AES_128_CCM_SHA256",
  ecdhCurve: "P-521",
  secureProtocol: "TLSv1_method",
  SNICallback() {},
};
for (const [name, value] of Object.entries(REFUSED))
  assert.throws(() => tls.createServer({ [name]: value }), {
    code,
    message: new RegExp(name),
  });

const folder = fs.mkdtempSync(`${os.tmpdir()}/tls-`);
const identities = ["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"].map((variable) => {
  const by = issue(variable, { isAuthority: true });
  process.env[variable] = `${folder}/${variable}`;
  fs.writeFileSync(process.env[variable], by.cert);
  return issue("server", { by, hosts: [host] });
});
assert.deepEqual([...tls.rootCertificates], [identities[0].by.cert.trim()]);

(async () => {
  const server = https.createServer((_, response) => response.end("real"));
  const proxy = net.createServer((socket) =>
    socket.once("data", () => {
      socket.write(
        "HTTP/1.1 200 OK\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
      );
      server.emit("connection", socket);
    }),
  );
  for (const it of [server, proxy]) await once(it.listen(0, host), "listening");
  const get = async (options) =>
    text(
      (
        await once(
          https.get({
            host,
            port: server.address().port,
            agent: false,
            ...options,
          }),
          "response",
        )
      )[0],
    );
  for (const identity of identities) {
    server.setSecureContext(identity);
    assert.equal(await get(), "real");
    await assert.rejects(get({ ca: issue("other").cert }), {
      code: "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
    });
  }
  const agent = new https.Agent({
    proxyEnv: { HTTPS_PROXY: `http://${host}:${proxy.address().port}` },
  });
  await assert.rejects(get({ agent }), { code: "ERR_PROXY_TUNNEL" });
  for (const it of [server, proxy]) it.close();
  console.log("ok");
})();
