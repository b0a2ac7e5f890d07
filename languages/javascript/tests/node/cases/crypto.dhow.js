const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const { setImmediate } = require("node:timers/promises");

const ed448 = {
  format: "jwk",
  key: { kty: "OKP", crv: "Ed448", x: "A".repeat(76) },
};
for (const action of [
  () => crypto.generateKeyPairSync("x25519"),
  () => crypto.generateKeyPairSync("ed448"),
  () => crypto.generateKeyPairSync("ec", { namedCurve: "P-521" }),
  () => crypto.verify(null, Buffer.of(), ed448, Buffer.alloc(114)),
  () =>
    crypto.createCipheriv("aes-128-ccm", Buffer.alloc(16), Buffer.alloc(12), {
      authTagLength: 16,
    }),
  () => new crypto.X509Certificate(""),
])
  assert.throws(action, { code: "ERR_FEATURE_UNAVAILABLE_ON_PLATFORM" });

(async () => {
  const [bytes, before] = [Buffer.alloc(1 << 20), process.memoryUsage().rss];
  for (let count = 0; count < 32; count++) {
    crypto.createSecretKey(bytes);
    await setImmediate();
  }
  assert.ok(
    process.memoryUsage().rss - before < 16 << 20,
    "unused keys are freed",
  );
  console.log("ok");
})();
