// How programs call `crypto`. `support/comparison.js` has the algorithms.

const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const { pipeline } = require("node:stream/promises");
const { promisify, types } = require("node:util");

const { subtle } = crypto;
const message = Buffer.from("message");

function encodings() {
  for (const encoding of ["base64url", "utf16le", "HEX"]) {
    const bytes = Buffer.from("abcd", encoding);
    assert.deepEqual(
      crypto
        .createHmac("sha1", "abcd", { encoding })
        .update("abcd", encoding)
        .digest(),
      crypto.createHmac("sha1", bytes).update(bytes).digest(),
    );
  }
  const text = `a${"é".repeat(12)}`;
  const settings = ["aes-128-cbc", Buffer.alloc(16), Buffer.alloc(16)];
  const [cipher, decipher] = [
    crypto.createCipheriv(...settings),
    crypto.createDecipheriv(...settings),
  ];
  const secret = cipher.update(text, "utf8", "base64") + cipher.final("base64");
  assert.equal(
    decipher.update(secret, "base64", "utf8") + decipher.final("utf8"),
    text,
  );
}

/** OpenSSL has made this signature. */
async function signatures() {
  const spki =
    "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE+C8kGtjH4uAkccRxlwjoinktFnzMMdDW7dJKP/c+1y1oBc1Jt0PA/cNADn1vihNUfzDN+8OwDId86TK6B5V7jw==";
  const signature = Buffer.from(
    "ne8toh9b/mu3OAWLcKDY6xVfC7x6SY9pmiap3vcjjMXkc36WKBxk9r9hK/wgOvhXlV61vRYdnGT/betrPkLZDg==",
    "base64",
  );
  const key = `A comment\n-----BEGIN PUBLIC KEY-----\n${spki}\n-----END PUBLIC KEY-----\n`;
  const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const imported = await subtle.importKey(
    "raw",
    Buffer.from(spki, "base64").subarray(-65),
    algorithm,
    false,
    ["verify"],
  );
  for (const data of [message, Buffer.of()]) {
    assert.equal(
      crypto.verify(
        "sha256",
        data,
        { key, dsaEncoding: "ieee-p1363" },
        signature,
      ),
      data === message,
    );
    assert.equal(
      await subtle.verify(algorithm, imported, signature, data),
      data === message,
    );
  }
  for (const [it, length] of [
    [algorithm, 91],
    ["Ed25519", 44],
  ]) {
    const { privateKey, publicKey } = await subtle.generateKey(it, false, [
      "sign",
      "verify",
    ]);
    assert.ok(
      await subtle.verify(
        it,
        publicKey,
        await subtle.sign(it, privateKey, message),
        message,
      ),
    );
    assert.equal(
      (await subtle.exportKey("spki", publicKey)).byteLength,
      length,
    );
    await assert.rejects(subtle.exportKey("jwk", privateKey));
  }
  const jwk = {
    kty: "RSA",
    e: "AQAB",
    n: Buffer.alloc(256, 255).toString("base64url"),
  };
  assert.equal(
    (
      await subtle.importKey(
        "jwk",
        jwk,
        { name: "RSA-PSS", hash: "SHA-256" },
        false,
        ["verify"],
      )
    ).algorithm.modulusLength,
    2048,
  );
}

async function secrets() {
  const [a, b] = await Promise.all(
    [1, 2].map(() =>
      subtle.generateKey({ name: "ECDH", namedCurve: "P-256" }, false, [
        "deriveBits",
      ]),
    ),
  );
  const derive = (own, other) =>
    subtle.deriveBits(
      { name: "ECDH", public: other.publicKey },
      own.privateKey,
      128,
    );
  assert.deepEqual(await derive(a, b), await derive(b, a));
  // The first example of RFC 3394.
  const key = (step) =>
    subtle.importKey(
      "raw",
      Uint8Array.from({ length: 16 }, (_, index) => index * step),
      "AES-KW",
      true,
      ["wrapKey"],
    );
  const wrapped = await subtle.wrapKey(
    "raw",
    await key(0x11),
    await key(1),
    "AES-KW",
  );
  assert.equal(
    Buffer.from(wrapped).toString("hex"),
    "1fa68b0a8112b447aef34bd8fb5a7b829d3e862371d2cfe5",
  );
}

/** Each call reads its arguments before it returns. */
async function reusedBuffers() {
  const { privateKey, publicKey } = crypto.generateKeyPairSync("ec", {
    namedCurve: "P-384",
  });
  const buffer = Buffer.from("mes");
  const signer = crypto.createSign("sha256").update(buffer);
  signer.update(buffer.fill("sag")).update("e");
  const signature = signer.sign(privateKey);
  assert.ok(crypto.verify(null, message, publicKey, signature));

  const forged = Buffer.from("massage");
  const verifier = crypto.createVerify("sha256").update(forged);
  const later = promisify(crypto.verify)(
    "sha256",
    forged,
    publicKey,
    signature,
  );
  const secret = crypto.createSecretKey(forged);
  message.copy(forged);
  assert.equal(verifier.verify(publicKey, signature), false);
  assert.equal(await later, false);
  assert.equal(`${secret.export()}`, "massage");
}

async function objects() {
  const hash = crypto.createHash("md5");
  await pipeline([message], hash);
  assert.equal(hash.digest("hex"), "78e731027d8fd50ed642340b7c9a63b3");
  assert.throws(() => hash.update(""), { code: "ERR_CRYPTO_HASH_FINALIZED" });

  const { privateKey } = await promisify(crypto.generateKeyPair)("ed25519");
  assert.ok(types.isKeyObject(privateKey));
  assert.throws(() => crypto.createPrivateKey(privateKey), TypeError);
  assert.notDeepEqual(crypto.createSecretKey("a"), crypto.createSecretKey("b"));
  assert.notDeepEqual(
    privateKey,
    crypto.generateKeyPairSync("ed25519").privateKey,
  );

  assert.ok(structuredClone(privateKey).equals(privateKey));
  const [first, second] = await Promise.all(
    [1, 2].map(() =>
      subtle.generateKey({ name: "AES-GCM", length: 128 }, false, ["encrypt"]),
    ),
  );
  assert.ok(types.isCryptoKey(structuredClone(first)));
  assert.deepEqual(structuredClone(first), first);
  assert.notDeepEqual(first, second);
  assert.equal(crypto.scryptSync("a", "b", 1, null).length, 1);
  assert.deepEqual(
    [crypto.rng(1).length, crypto.prng(1).length, crypto.fips],
    [1, 1, 0],
  );

  assert.match(crypto.randomUUID(), /^\w{8}-\w{4}-4\w{3}-[89ab]\w{3}-\w{12}$/);
  const filled = crypto.randomFillSync(new Uint32Array(10), 1, 8);
  assert.ok(filled[0] === 0 && filled[9] === 0 && filled.some(Boolean));
  assert.equal(crypto.randomInt(-3, -2), -3);
}

(async () => {
  for (const test of [encodings, signatures, secrets, reusedBuffers, objects])
    await test();
  console.log("ok");
})();
