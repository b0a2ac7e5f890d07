// Compares each allowed combination of algorithm, key and option between two implementations of `crypto`.
//
// `make` prints new keys and the results with them. `check` reads that record from its input, and repeats or
// verifies each result. Given a record, `make` takes the lists of algorithms from it, so they are always Dhow's.

const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const { json } = require("node:stream/consumers");
const webRows = require("./comparison-web.js");

const { constants } = crypto;

/**
 * A name, what makes the result, and what checks a random result. Any other result must be equal.
 * @typedef {[string, () => unknown, ((result: any) => unknown)?]} Row
 */

/** @param {number} length */
const data = (length, seed = 1) =>
  Buffer.from(Array.from({ length }, (_, index) => seed + index * 37));
/** @param {Uint8Array | ArrayBuffer} bytes */
const hex = (bytes) => Buffer.from(bytes).toString("hex");
/** @param {string} text */
const unhex = (text) => Buffer.from(text, "hex");
const message = data(45);

/** @param {() => unknown} action */
function fails(action) {
  try {
    return action() === false;
  } catch {
    return true;
  }
}

/** @param {Buffer} bytes */
function damaged(bytes, index = bytes.length - 1) {
  return bytes.map((byte, at) => (at === index ? byte ^ 1 : byte));
}

/** @returns {Generator<Row>} */
function* hashRows({ hashes }) {
  const others = ["SHA-256", "Sha1", "rmd160", "sha256WithRSAEncryption"];
  for (const name of [...hashes, ...others]) {
    const state = () => crypto.createHash(name).update(data(200));
    yield [`hash ${name}`, () => state().copy().update("é").digest("hex")];
    for (const size of [0, 20, 200])
      yield [
        `hmac ${name} ${size}`,
        () => crypto.createHmac(name, data(size)).update(message).digest("hex"),
      ];
    yield [
      `pbkdf2 ${name}`,
      () => hex(crypto.pbkdf2Sync("é", "s", 3, 70, name)),
    ];
    yield [`hkdf ${name}`, () => hex(crypto.hkdfSync(name, "k", "", "i", 70))];
  }
  for (const length of [1, 64, 100])
    for (const options of [
      { N: 16 },
      { cost: 4, blockSize: 2, parallelization: 3 },
    ])
      yield [
        `scrypt ${length} ${Object.keys(options)}`,
        () => hex(crypto.scryptSync("é", "s", length, options)),
      ];
  yield ["scrypt defaults", () => hex(crypto.scryptSync("", "", 8))];
  for (const options of [
    { N: 3 },
    { N: 1 },
    { N: 2 ** 15 },
    { N: 16, maxmem: 1024 },
  ])
    yield [
      `scrypt ${JSON.stringify(options)}`,
      () => fails(() => crypto.scryptSync("", "", 8, options)),
    ];
}

/** @returns {Generator<Row>} */
function* cipherRows({ ciphers }) {
  for (const name of ciphers) {
    const { mode, keyLength, ivLength = 0 } = crypto.getCipherInfo(name);
    yield [`info ${name}`, () => [mode, keyLength, ivLength]];
    const hasTag = mode === "gcm" || mode === "stream";
    const variants = [{ iv: data(ivLength) }];
    if (mode === "ctr") variants.push({ iv: Buffer.alloc(16, 255) });
    if (mode === "gcm")
      variants.push({ iv: data(1) }, { iv: data(16) }, { iv: data(33) });
    if (mode === "cbc" || mode === "ecb")
      variants.push({ ...variants[0], pads: false });
    if (hasTag)
      for (const authTagLength of [4, 8, 12, 13, 14, 15, 16])
        variants.push({ ...variants[0], authTagLength });
    for (const [index, variant] of variants.entries())
      yield [
        `cipher ${name} ${index}`,
        () => roundTrip(name, data(keyLength, 2), variant),
      ];
    yield [
      `sizes ${name}`,
      () => [
        fails(() =>
          crypto.createCipheriv(name, data(keyLength + 8), data(ivLength)),
        ),
        fails(() =>
          crypto.createCipheriv(name, data(keyLength), data(ivLength + 1)),
        ),
      ],
    ];
  }
}

/** Returns each part of the output, because programs rely on what `update` holds back. */
function roundTrip(name, key, { iv, pads = true, authTagLength }) {
  const { mode } = crypto.getCipherInfo(name);
  const hasTag = mode === "gcm" || mode === "stream";
  const run = (create, input, tag) => {
    const state = create(name, key, iv, { authTagLength }).setAutoPadding(pads);
    if (hasTag) state.setAAD(data(5)).setAAD(data(20));
    if (tag) state.setAuthTag(tag);
    const cuts = mode === "wrap" ? [0] : [0, 5, 32, 48];
    const parts = cuts.map((at, index) =>
      state.update(input.subarray(at, cuts[index + 1])),
    );
    return { state, parts: [...parts, state.final()] };
  };
  const { state, parts } = run(crypto.createCipheriv, data(pads ? 72 : 64));
  const secret = Buffer.concat(parts);
  const tag = hasTag ? state.getAuthTag() : undefined;
  const open = (...args) =>
    run(crypto.createDecipheriv, ...args).parts.map(hex);
  return [
    parts.map(hex),
    tag && hex(tag),
    open(secret, tag),
    fails(() => open(damaged(secret), tag)),
    fails(() => open(secret.subarray(1), tag)),
    tag && [fails(() => open(secret, damaged(tag))), fails(() => open(secret))],
  ];
}

/** @returns {Generator<Row>} */
function* formatRows(title, key) {
  const own = { rsa: ["pkcs1"], ec: ["sec1"] }[key.asymmetricKeyType] ?? [];
  const shared = crypto.createPublicKey(key);
  yield [
    `details ${title}`,
    () => Object.entries(key.asymmetricKeyDetails).join(),
  ];
  for (const [part, read, types] of [
    [key, crypto.createPrivateKey, ["pkcs8", ...own]],
    [
      shared,
      crypto.createPublicKey,
      ["spki", ...own.filter((it) => it === "pkcs1")],
    ],
  ]) {
    const forms = types.flatMap((type) =>
      ["pem", "der"].map((format) => ({ type, format })),
    );
    for (const form of [...forms, { format: "jwk" }])
      yield [
        `export ${title} ${part.type} ${Object.values(form)}`,
        () => {
          const exported = part.export(form);
          return [exported, read({ ...form, key: exported }).equals(part)];
        },
      ];
  }
  const protectable = [
    ...["pkcs8", ...own].map((type) => [type, "pem"]),
    ["pkcs8", "der"],
  ];
  for (const [type, format] of protectable)
    for (const cipher of [
      "aes-128-cbc",
      "aes-192-cbc",
      "aes-256-cbc",
      "des-ede3-cbc",
    ])
      yield [
        `protect ${title} ${type} ${format} ${cipher}`,
        () => hex(key.export({ type, format, cipher, passphrase: "é" })),
        (result) => {
          const read = (passphrase) =>
            crypto.createPrivateKey({
              key: unhex(result),
              type,
              format,
              passphrase,
            });
          return read("é").equals(key) && fails(() => read("e"));
        },
      ];
}

/** @returns {Generator<Row>} */
function* signatureRows(title, key, { hashes }) {
  const kind = key.asymmetricKeyType;
  const padding = constants.RSA_PKCS1_PSS_PADDING;
  const names = hashes.filter(
    (name) =>
      kind !== "ed25519" && (kind === "rsa" ? /^[a-z]/ : /^sha/).test(name),
  );
  const variants = {
    rsa: [
      {},
      { padding },
      ...[-1, 0, 7].map((saltLength) => ({ padding, saltLength })),
    ],
    ec: [{}, { dsaEncoding: "ieee-p1363" }],
    ed25519: [{}],
  }[kind];
  const shared = crypto.createPublicKey(key);
  for (const name of [null, ...names])
    for (const options of variants) {
      const accepts = (input, signature, more) =>
        crypto.verify(
          name,
          input,
          { key: shared, ...options, ...more },
          signature,
        );
      yield [
        `sign ${title} ${name} ${Object.values(options)}`,
        () => hex(crypto.sign(name, message, { key, ...options })),
        (result) => {
          const signature = unhex(result);
          return (
            accepts(message, signature) &&
            fails(() => accepts(damaged(message), signature)) &&
            fails(() => accepts(message, damaged(signature))) &&
            fails(() =>
              accepts(message, Buffer.concat([signature, Buffer.of(0)])),
            ) &&
            (!options.padding ||
              fails(() => accepts(message, signature, { saltLength: 8 })))
          );
        },
      ];
    }
}

/** @returns {Generator<Row>} */
function* rsaRows(key, { hashes }) {
  const size = Math.ceil(key.asymmetricKeyDetails.modulusLength / 8);
  const block = Buffer.concat([Buffer.of(0), data(size - 1)]);
  const raw = { key, padding: constants.RSA_NO_PADDING };
  for (const oaepHash of [
    undefined,
    ...hashes.filter((name) => /^[a-z]/.test(name)),
  ])
    for (const oaepLabel of [undefined, data(9)]) {
      const options = { key, oaepHash, oaepLabel };
      yield [
        `oaep ${oaepHash} ${oaepLabel?.length}`,
        () => hex(crypto.publicEncrypt(options, message)),
        (result) =>
          crypto.privateDecrypt(options, unhex(result)).equals(message) &&
          fails(() =>
            crypto.privateDecrypt(
              { ...options, oaepLabel: data(1) },
              unhex(result),
            ),
          ),
      ];
    }
  yield [
    "pkcs1 encryption",
    () =>
      hex(
        crypto.publicEncrypt(
          { key, padding: constants.RSA_PKCS1_PADDING },
          message,
        ),
      ),
    (result) =>
      new RegExp(`^0002(?:(?!00)..){8,}00${hex(message)}$`).test(
        hex(crypto.privateDecrypt(raw, unhex(result))),
      ),
  ];
  for (const name of [
    "publicEncrypt",
    "publicDecrypt",
    "privateEncrypt",
    "privateDecrypt",
  ])
    yield [`raw ${name}`, () => hex(crypto[name](raw, block))];
  yield [
    "pkcs1 recovery",
    () => {
      const signed = crypto.privateEncrypt(key, message);
      const recovered = crypto.publicDecrypt(key, signed);
      return [
        signed,
        recovered,
        fails(() => crypto.publicDecrypt(key, damaged(signed))),
      ];
    },
  ];
}

/** @returns {Generator<Row>} */
function* agreementRows(curve, key) {
  yield [
    `ecdh ${curve}`,
    () => {
      const own = crypto.createECDH(curve).setPrivateKey(data(30));
      const point = own.getPublicKey();
      const short = own.getPublicKey("hex", "compressed");
      return [
        own.getPrivateKey("hex"),
        short,
        crypto.ECDH.convertKey(short, curve, "hex", "base64"),
        own.computeSecret(short, "hex", "hex"),
        fails(() => own.computeSecret(damaged(point))),
        crypto.diffieHellman({
          privateKey: key,
          publicKey: crypto.createPublicKey(key),
        }),
      ];
    },
  ];
}

/** @returns {Generator<Row>} */
function* rows({ lists, pems }) {
  yield* hashRows(lists);
  yield* cipherRows(lists);
  const keys = {};
  for (const [title, pem] of Object.entries(pems)) {
    keys[title] = crypto.createPrivateKey(pem);
    yield* formatRows(title, keys[title]);
    yield* signatureRows(title, keys[title], lists);
  }
  yield* rsaRows(keys.rsa, lists);
  for (const curve of lists.curves) yield* agreementRows(curve, keys[curve]);
  yield* webRows(keys, { data, hex, unhex });
}

async function make(other) {
  const lists = other.lists ?? {
    hashes: crypto.getHashes(),
    ciphers: crypto.getCiphers(),
    curves: crypto.getCurves(),
  };
  const pem = (...args) =>
    crypto
      .generateKeyPairSync(...args)
      .privateKey.export({ type: "pkcs8", format: "pem" });
  // With one bit more, a block of PSS is a byte shorter than the key.
  const modulusLength = other.lists ? 1537 : 1536;
  const pems = { rsa: pem("rsa", { modulusLength }), ed25519: pem("ed25519") };
  for (const namedCurve of lists.curves)
    pems[namedCurve] = pem("ec", { namedCurve });
  const results = {};
  for (const [name, produce] of rows({ lists, pems }))
    results[name] = await produce();
  console.log(JSON.stringify({ lists, pems, results }));
}

async function check(other) {
  let count = 0;
  for (const [name, produce, verify] of rows(other)) {
    const theirs = other.results[name];
    try {
      if (verify) assert.equal(await verify(theirs), true);
      else
        assert.deepEqual(JSON.parse(JSON.stringify(await produce())), theirs);
      count++;
    } catch (error) {
      console.log(name, error);
    }
  }
  assert.equal(
    count,
    Object.keys(other.results).length,
    JSON.stringify(other.pems),
  );
  console.log(`${count} combinations\nok`);
}

json(process.stdin).then({ make, check }[process.argv[2]]);
