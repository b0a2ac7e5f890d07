// The rows of `comparison.js` for Web Crypto.

const { createPublicKey } = require("node:crypto");

const { subtle } = crypto;
const HASHES = ["SHA-1", "SHA-256", "SHA-384", "SHA-512"];
const CURVES = { "P-256": "prime256v1", "P-384": "secp384r1" };

/** @param {Promise<unknown>} promise */
const errorOf = (promise) => promise.then(String, (error) => error.name);

module.exports = function* rows(keys, { data, hex, unhex }) {
  const message = data(45);
  const secret = (algorithm, size, usages, extractable = true) =>
    subtle.importKey("raw", data(size), algorithm, extractable, usages);
  const pair = async (key, algorithm, own, shared) => {
    const read = (part, type, usages) =>
      subtle.importKey(
        type,
        part.export({ type, format: "der" }),
        algorithm,
        true,
        usages,
      );
    return [
      await read(key, "pkcs8", own),
      await read(createPublicKey(key), "spki", shared),
    ];
  };
  /** Exports a key, imports that, and exports it again. */
  const forms = async (key, ...formats) => {
    const { algorithm, usages, type } = key;
    const found = [
      type,
      { ...algorithm, publicExponent: hex(algorithm.publicExponent ?? "") },
    ];
    for (const format of [...formats, "jwk"]) {
      const first = await subtle.exportKey(format, key);
      const again = await subtle.importKey(
        format,
        first,
        algorithm,
        true,
        usages,
      );
      const second = await subtle.exportKey(format, again);
      // The versions of Node.js differ in Ed25519's `alg`.
      if (algorithm.name === "Ed25519") second.alg = undefined;
      found.push(format === "jwk" ? second : hex(second));
    }
    return found;
  };

  for (const hash of HASHES) {
    yield [`web ${hash}`, async () => hex(await subtle.digest(hash, message))];
    yield [
      `web HMAC ${hash}`,
      async () => {
        const algorithm = { name: "HMAC", hash };
        const key = await secret(algorithm, 20, ["sign", "verify"]);
        const mac = await subtle.sign("hmac", key, message);
        return [
          hex(mac),
          await subtle.verify("HMAC", key, mac, message),
          await subtle.verify("HMAC", key, mac.slice(0, 16), message),
          await forms(key, "raw"),
          (await subtle.generateKey(algorithm, false, ["sign"])).algorithm,
        ];
      },
    ];
    for (const name of ["PBKDF2", "HKDF"])
      yield [
        `web ${name} ${hash}`,
        async () => {
          const key = await secret(name, 9, ["deriveBits", "deriveKey"], false);
          const given = {
            name,
            hash,
            salt: data(4),
            info: data(3),
            iterations: 3,
          };
          const wanted = { name: "AES-GCM", length: 192 };
          const derived = await subtle.deriveKey(given, key, wanted, true, [
            "encrypt",
          ]);
          return [
            hex(await subtle.deriveBits(given, key, 520)),
            await forms(derived, "raw"),
            await errorOf(subtle.deriveBits(given, key, 9)),
          ];
        },
      ];
  }

  const signers = HASHES.flatMap((hash) => [
    [keys.rsa, { name: "RSASSA-PKCS1-v1_5", hash }],
    [keys.rsa, { name: "RSA-PSS", hash, saltLength: 20 }],
    ...Object.entries(CURVES).map(([namedCurve, name]) => [
      keys[name],
      { name: "ECDSA", hash, namedCurve },
    ]),
  ]);
  for (const [key, algorithm] of [
    ...signers,
    [keys.ed25519, { name: "Ed25519" }],
  ]) {
    const title = `web ${Object.values(algorithm)}`;
    const both = () => pair(key, algorithm, ["sign"], ["verify"]);
    yield [
      title,
      async () => hex(await subtle.sign(algorithm, (await both())[0], message)),
      async (result) => {
        const [, shared] = await both();
        const accepts = (input) =>
          subtle.verify(algorithm, shared, unhex(result), input);
        return (await accepts(message)) && !(await accepts(data(44)));
      },
    ];
    yield [
      `${title} keys`,
      async () => {
        const [own, shared] = await both();
        const raw = key === keys.rsa ? [] : ["raw"];
        return [
          await forms(own, "pkcs8"),
          await forms(shared, "spki", ...raw),
          await errorOf(subtle.sign(algorithm, shared, message)),
          await errorOf(pair(key, algorithm, ["verify"], [])),
        ];
      },
    ];
  }

  for (const hash of HASHES) {
    const algorithm = { name: "RSA-OAEP", hash, label: data(3) };
    const both = () => pair(keys.rsa, algorithm, ["decrypt"], ["encrypt"]);
    yield [
      `web RSA-OAEP ${hash}`,
      async () =>
        hex(await subtle.encrypt(algorithm, (await both())[1], message)),
      async (result) =>
        hex(
          await subtle.decrypt(algorithm, (await both())[0], unhex(result)),
        ) === hex(message),
    ];
    yield [
      `web RSA-OAEP ${hash} keys`,
      async () => forms((await both())[1], "spki"),
    ];
  }

  for (const [namedCurve, name] of Object.entries(CURVES))
    yield [
      `web ECDH ${namedCurve}`,
      async () => {
        const algorithm = { name: "ECDH", namedCurve };
        const [own, shared] = await pair(
          keys[name],
          algorithm,
          ["deriveBits"],
          [],
        );
        const derive = (bits) =>
          subtle.deriveBits({ ...algorithm, public: shared }, own, bits);
        return [
          hex(await derive(null)),
          hex(await derive(128)),
          await errorOf(derive(1024)),
        ];
      },
    ];

  const modes = [
    { name: "AES-CBC", iv: data(16) },
    { name: "AES-CTR", counter: data(16), length: 64 },
    { name: "AES-GCM", iv: data(12) },
    { name: "AES-GCM", iv: data(16), additionalData: data(7), tagLength: 96 },
    { name: "AES-KW" },
  ];
  for (const size of [16, 24, 32])
    for (const [index, algorithm] of modes.entries())
      yield [
        `web ${algorithm.name} ${size} ${index}`,
        async () => {
          const encrypts = algorithm.name !== "AES-KW";
          const usages = [
            "wrapKey",
            "unwrapKey",
            ...(encrypts ? ["encrypt", "decrypt"] : []),
          ];
          const key = await secret(algorithm, size, usages);
          const wrapped = await subtle.wrapKey("raw", key, key, algorithm);
          const unwrap = (format, input) =>
            subtle.unwrapKey(
              format,
              input,
              key,
              algorithm,
              algorithm,
              true,
              usages,
            );
          const sealed =
            encrypts && (await subtle.encrypt(algorithm, key, message));
          return [
            hex(wrapped),
            await forms(await unwrap("raw", wrapped), "raw"),
            encrypts &&
              (await forms(
                await unwrap(
                  "jwk",
                  await subtle.wrapKey("jwk", key, key, algorithm),
                ),
              )),
            await errorOf(unwrap("raw", data(wrapped.byteLength))),
            sealed && [
              hex(sealed),
              hex(await subtle.decrypt(algorithm, key, sealed)),
            ],
          ];
        },
      ];
};
