// Edits of `crypto`.

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const file = `${builtin}/web-crypto.js`;
const own = "__wasm_rquickjs_builtin/dhow";

/**
 * Replaces the body of a function.
 * @param {string} name
 * @param {string} code
 * @returns {[RegExp, string]}
 */
const body = (name, code) => [
  new RegExp(`^(function ${name}\\(.*)[^]*?^}`, "m"),
  `$1 ${code} }`,
];

/**
 * Makes the objects of a constructor free their handle.
 * @param {[string, string]} entry The constructor, and the kind of its handle.
 * @returns {[RegExp, string]}
 */
const freed = ([name, kind]) => [
  new RegExp(`^((?:function|class) ${name}\\b[^]*?this._handle = )(\\w+)`, "m"),
  `$1hold(this, webCryptoNative.${kind}_free, $2)`,
];

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "ECDSA hashes the digest again, so nobody else accepts its signatures. A cipher's result takes 8 bytes for each.",
    test: "crypto.js",
    file: `${builtin}/web_crypto.rs`,
    replace: [
      [
        /key\.sign\(&digest\)/g,
        "::signature::hazmat::PrehashSigner::sign_prehash(&key, &widen(&digest)).ok()?",
      ],
      [
        /DerSignature::from_bytes\(signature\)/g,
        "Signature::from_der(signature)",
      ],
      [
        /key\.verify\(&digest, &sig\)/g,
        "::signature::hazmat::PrehashVerifier::verify_prehash(&key, &widen(&digest), &sig.normalize_s().unwrap_or(sig))",
      ],
      [
        /$/,
        "fn widen(digest: &[u8]) -> Vec<u8> { [&[0; 32][digest.len().min(32)..], digest].concat() }",
      ],
      [
        /pub fn cipher_update.*/,
        "pub fn cipher_update<'js>(id: u32, data: TypedArray<'js, u8>) -> Option<TypedArray<'js, u8>> {",
      ],
      [
        /super::cipher_update_impl.*/,
        "TypedArray::<u8>::new_copy(data.as_value().ctx().clone(), $&?).ok()",
      ],
    ],
  },
  {
    reason:
      "Upstream imitates these algorithms with others, and its RSA decrypts with any key what it has encrypted.",
    test: "crypto.dhow.js",
    file,
    replace: [
      [/^/, `import { refused, unsupported } from '${own}/unsupported';`],
      [
        /^export const fips/m,
        "export const X509Certificate = refused('`crypto.X509Certificate`'); $&",
      ],
      ...[
        "generateMontgomeryKeyPair",
        "generateEdwardsKeyPair",
        "computeMontgomeryDiffieHellman",
      ].map((name) =>
        body(name, "throw unsupported('The key type ' + arguments[0]);"),
      ),
      [
        "if (type_ === 'ec' && EC_KEYGEN_FALLBACK",
        "if (namedCurve) throw unsupported('The curve ' + namedCurve); $&",
      ],
      [
        /if \(isEd448FallbackKeyObject\(keyObj\)\)/g,
        "throw unsupported('This key of the type ' + (keyObj.asymmetricKeyDetails?.namedCurve ?? keyObj.asymmetricKeyType)); $&",
      ],
      [/webCryptoNative\.cfrg_derive_bits/, "refused(name)"],
      [
        "algorithm = 'rsa';",
        "if (type_ !== 'rsa') throw unsupported('Generating a key of the type ' + type_); $&",
      ],
      body(
        "resolveNativeCipherAlgorithm",
        "if (/ccm|ocb/.test(algorithm)) throw unsupported('The cipher ' + algorithm); return algorithm;",
      ),
      [
        "return keyObject._customData.ec.namedCurve;",
        "throw unsupported('The curve ' + keyObject._customData.ec.namedCurve);",
      ],
      ["new Error('Unknown cipher')", "unsupported('The cipher ' + algorithm)"],
      [/RSA_\w+_DECRYPT_CACHE\.set.*/g, ""],
    ],
  },
  {
    reason:
      "Keys and ciphers are never freed, so each verified token costs memory.",
    test: "crypto.dhow.js",
    file,
    replace: [
      [/^/, `import { hold, ParsedKeys } from '${own}/crypto/memory';`],
      [/_KEY_CACHE = new Map/g, "_KEY_CACHE = new ParsedKeys"],
      ...Object.entries({
        KeyObject: "key",
        Cipheriv: "cipher",
        Decipheriv: "cipher",
        ECDH: "ecdh",
      }).map(freed),
      [/new KeyObject\(this\._handle.*/, "this;"],
    ],
  },
  {
    reason:
      "Some encodings are read as UTF-8, and a cipher's text breaks between `update` and `final`.",
    test: "crypto.js",
    file,
    replace: [
      [/^/, "import { StringDecoder } from 'node:string_decoder';"],
      [
        /^function toBytes.*/m,
        "$& if (typeof data === 'string') return Buffer.from(data, Buffer.isEncoding(inputEncoding) ? inputEncoding : 'utf8');",
      ],
      body(
        "encodeOutput",
        "const bytes = Buffer.from(result.buffer, result.byteOffset, result.length); return Buffer.isEncoding(encoding) ? bytes.toString(encoding) : bytes;",
      ),
      [
        /this\._decoder = trackCipherOutputEncoding.*/g,
        "$& return (this._text ??= new StringDecoder(outputEncoding))[this._finalized ? 'end' : 'write'](encodeOutput(out));",
      ],
      [
        "= toHmacKeyBytes(key)",
        "= toHmacKeyBytes(typeof key === 'string' ? toBytes(key, options?.encoding) : key)",
      ],
      ["setAuthTag = function(buffer) {", "$& buffer = toBytes(...arguments);"],
      [
        /setAAD = function\(buffer, options\) \{/g,
        "$& buffer = toBytes(buffer, options?.encoding);",
      ],
    ],
  },
  {
    reason:
      "Libraries for tokens need these formats of keys and signatures, and these parts of Web Crypto.",
    test: "crypto.js",
    file,
    replace: [
      [/^/, `import * as formats from '${own}/crypto/formats';`],
      [
        /^(function createPrivateKeyFromData[\s\S]*?)(toPemString\(keyData\))/m,
        "$1formats.strictPem($2, 'PRIVATE')",
      ],
      [
        /^(function createPublicKeyFromData[\s\S]*?)(toPemString\(keyData\))/m,
        "$1formats.strictPem($2)",
      ],
      [
        "webCryptoNative.key_export(this._handle, format, type_)",
        "this.asymmetricKeyType === 'ed25519' ? null : $&",
      ],
      ["if (spkiDer) {", "$& return createPublicKeyFromData(spkiDer, 'der');"],
      [
        "encodeOutput(sig, ",
        "encodeOutput(formats.encodeSignature(sig, keyObj, privateKey), ",
      ],
      [
        "toBytes(signature, signatureEncoding)",
        "formats.decodeSignature($&, keyObj, publicKey)",
      ],
      [
        /(sign\.sign|verify\.verify)\(key\._keyObject/g,
        "$1({ key: key._keyObject, dsaEncoding: 'ieee-p1363' }",
      ],
      [
        /if \(padding === constants\.RSA_PKCS1_PSS_PADDING && isRsa/g,
        "if (keyObj.asymmetricKeyType === 'rsa-pss') padding ??= 6; $&",
      ],
      [
        /name: normalizedAlgorithm\.name,(?=\s*hash:)/,
        "$& ...formats.rsaDetails(this),",
      ],
      // A Buffer can be a part of a shared one.
      [
        /\((\w+) instanceof Uint8Array \? \1 : new Uint8Array\(\1\)\)\.buffer/g,
        "new Uint8Array($1).buffer",
      ],
      [/(-wrap`, key\._keyObject, Buffer\.alloc)\(0\)/g, "$1(8, 0xa6)"],
      [/extractable, pubUsages/g, "true, pubUsages"],
      [
        /validateKeyUsage\(key, '(sign|verify)'\);/g,
        "$& validateKeyAlgorithm(key, name);",
      ],
      [
        /(?<=prototype\.(en|de)crypt\.call\(this, \w+, )\w+/g,
        "{ ...$&, _usages: ['$1crypt'] }",
      ],
      [
        /webCryptoNative\.ecdh_derive_bits.*/,
        `computeEcDiffieHellman(baseKey._keyObject, peerKey._keyObject).subarray(0, (length ?? Infinity) / 8);
        if (result.length < length / 8) throwOperationError();`,
      ],
      [
        "async exportKey(format, key) {",
        `$& if (!key.extractable) throwInvalidAccessError();
        if (format === 'raw' && key.type === 'public' && !key.algorithm.hash) return formats.exportRaw(key._keyObject);`,
      ],
      [
        "throw new Error('Unsupported import format",
        `if (/^(EC|ED25519)/.test(name))
          return this.importKey('jwk', formats.rawToJwk(toBytes(keyData), name === 'ED25519' ? '' : algorithm.namedCurve), algorithm, extractable, keyUsages); $&`,
      ],
    ],
  },
];
