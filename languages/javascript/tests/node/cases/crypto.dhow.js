// What `support/comparison.js` does not compare with Node.js throws.

const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const { setImmediate } = require("node:timers/promises");

const okp = (crv, size) => ({
  format: "jwk",
  key: { kty: "OKP", crv, x: "A".repeat(size), d: "A".repeat(size) },
});
const x25519 = `-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VuBCIEI${"A".repeat(43)}\n-----END PRIVATE KEY-----`;
const { privateKey } = crypto.generateKeyPairSync("ec", {
  namedCurve: "P-256",
});
const protection = { cipher: "aes-128-ctr", passphrase: "a" };

for (const action of [
  ...["x25519", "ed448", "dsa", "dh", "rsa-pss"].map(
    (type) => () => crypto.generateKeyPairSync(type, { modulusLength: 2048 }),
  ),
  () => crypto.generateKeyPairSync("ec", { namedCurve: "P-521" }),
  () =>
    crypto.generateKeyPairSync("rsa", {
      modulusLength: 512,
      publicExponent: 3,
    }),
  () => crypto.verify(null, Buffer.of(), okp("Ed448", 76), Buffer.alloc(114)),
  () => crypto.createPrivateKey(okp("X25519", 43)),
  () => crypto.createPrivateKey(x25519),
  () =>
    crypto.createCipheriv("aes-128-ccm", Buffer.alloc(16), Buffer.alloc(12)),
  () => crypto.createHash("shake128"),
  () => crypto.createHash("sha256", { outputLength: 4 }),
  () => crypto.sign("md5", Buffer.of(), privateKey),
  () => privateKey.export({ type: "pkcs8", format: "pem", ...protection }),
  () => crypto.getDiffieHellman("modp14"),
  () => new crypto.X509Certificate(""),
])
  assert.throws(
    action,
    { code: "ERR_FEATURE_UNAVAILABLE_ON_PLATFORM" },
    `${action}`,
  );

(async () => {
  await assert.rejects(
    crypto.subtle.generateKey("X25519", true, ["deriveBits"]),
    {
      name: "NotSupportedError",
    },
  );
  const bytes = Buffer.alloc(1 << 20);
  const before = process.memoryUsage().rss;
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
