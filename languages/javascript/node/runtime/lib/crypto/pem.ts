// Keys in PEM, and their encryption with a passphrase.

import { Buffer } from "node:buffer";
import * as native from "../native/crypto.js";
import { TAG } from "../tls/der.js";
import { unsupported } from "../unsupported.js";
import { failure, view } from "./arguments.js";
import {
  contentOf,
  element,
  integer,
  NULL,
  OCTETS,
  oid,
  oidOf,
  readKey,
  type Structure,
  sequence,
  sequenceOf,
  undecodable,
  unsigned,
  writeKey,
} from "./der.js";
import { digestNamed, digestOf } from "./digests.js";
import { type PairKey, typeOf } from "./material.js";
import { type Suite, start, suiteNamed, whole } from "./modes.js";
import { random } from "./random.js";

export type Protection = { cipher: string; passphrase: Buffer };

/** In the order in which Node.js looks for them. */
const LABELS: [string, Structure][] = [
  ["PUBLIC KEY", "spki"],
  ["RSA PUBLIC KEY", "pkcs1"],
  ["CERTIFICATE", "certificate"],
  ["PRIVATE KEY", "pkcs8"],
  ["ENCRYPTED PRIVATE KEY", "pkcs8"],
  ["RSA PRIVATE KEY", "pkcs1"],
  ["EC PRIVATE KEY", "sec1"],
];

const PBES2 = "2a864886f70d01050d";
const PBKDF2 = "2a864886f70d01050c";
const HMAC_SHA256 = "2a864886f70d0209";
const HASHES: Record<string, string> = {
  "2a864886f70d0207": "sha1",
  [HMAC_SHA256]: "sha256",
};
const CIPHERS: Record<string, string> = {
  "608648016503040102": "aes-128-cbc",
  "608648016503040116": "aes-192-cbc",
  "60864801650304012a": "aes-256-cbc",
  "2a864886f70d0307": "des-ede3-cbc",
};
/** OpenSSL's default. */
const ROUNDS = 2048;

/** Text around the key and lines of any length are allowed. */
export function readPem(
  text: string,
  wanted: "private" | "public",
  passphrase?: Buffer,
): PairKey {
  const blocks = [
    ...text.matchAll(/-----BEGIN ([A-Z ]+)-----(.*?)-----END \1-----/gs),
  ];
  const isPrivate = (label: string): boolean => label.endsWith("PRIVATE KEY");
  const preferred = LABELS.filter(
    ([it]) => wanted === "public" && !isPrivate(it),
  )
    .map(([label]) => blocks.find((block) => block[1] === label))
    .find(Boolean);
  const [, label, body] =
    preferred ?? blocks.find((block) => isPrivate(block[1])) ?? [];
  const structure = LABELS.find(([it]) => it === label)?.[1];
  if (!structure || !body) throw undecodable();
  const [, cipher, iv, rest] = /DEK-Info: *(.+?),(\w+)(.*)/s.exec(body) ?? [];
  const der = Buffer.from((rest ?? body).replace(/\s/g, ""), "base64");
  if (!cipher) return readDer(der, structure, passphrase);
  const suite = protectingSuite(cipher);
  const vector = Buffer.from(iv, "hex");
  const key = traditionalKey(suite, required(passphrase), vector);
  return readKey(whole(start(suite, "decrypt", key, vector), der), structure);
}

export function readDer(
  der: Buffer,
  structure: Structure,
  passphrase?: Buffer,
): PairKey {
  const [header, body] = sequenceOf(der);
  if (structure !== "pkcs8" || header?.tag !== TAG.sequence)
    return readKey(der, structure);
  const [scheme, parameters] = sequenceOf(header.whole);
  if (oidOf(scheme) !== PBES2) throw unknownEncryption();
  const [derivation, encryption] = sequenceOf(parameters?.whole);
  const [method, settings] = sequenceOf(derivation?.whole);
  if (oidOf(method) !== PBKDF2) throw unknownEncryption();
  const [salt, rounds, ...options] = sequenceOf(settings?.whole);
  const mac = options.find(({ tag }) => tag === TAG.sequence);
  const hash = mac ? HASHES[oidOf(sequenceOf(mac.whole)[0])] : "sha1";
  const [cipher, iv] = sequenceOf(encryption?.whole);
  if (!hash || !CIPHERS[oidOf(cipher)]) throw unknownEncryption();
  const suite = suiteNamed(CIPHERS[oidOf(cipher)]);
  const count = contentOf(rounds, TAG.integer);
  const key = native.pbkdf2(
    hash,
    required(passphrase),
    contentOf(salt, OCTETS),
    count.readUIntBE(0, count.length),
    suite.keyLength,
  );
  const mode = start(suite, "decrypt", view(key), contentOf(iv, OCTETS));
  return readKey(whole(mode, contentOf(body, OCTETS)), structure);
}

export function writePem(
  key: PairKey,
  structure: Structure,
  protection?: Protection,
): string {
  const kind = { pkcs1: "RSA ", sec1: "EC " }[structure as string] ?? "";
  const label = `${kind}${typeOf(key).toUpperCase()} KEY`;
  if (!protection) return armor(label, writeKey(key, structure));
  if (structure === "pkcs8")
    return armor(`ENCRYPTED ${label}`, writeDer(key, structure, protection));
  const suite = protectingSuite(protection.cipher);
  const iv = random(suite.ivLength);
  const secret = traditionalKey(suite, protection.passphrase, iv);
  const mode = start(suite, "encrypt", secret, iv);
  const info = `${suite.name},${iv.toString("hex")}`.toUpperCase();
  const headers = `Proc-Type: 4,ENCRYPTED\nDEK-Info: ${info}\n\n`;
  return armor(label, whole(mode, writeKey(key, structure)), headers);
}

export function writeDer(
  key: PairKey,
  structure: Structure,
  protection?: Protection,
): Buffer {
  const der = writeKey(key, structure);
  if (!protection) return der;
  if (structure !== "pkcs8")
    throw incompatible(structure, "does not support encryption");
  const suite = protectingSuite(protection.cipher);
  const cipher = Object.keys(CIPHERS).find((it) => CIPHERS[it] === suite.name);
  const salt = random(16);
  const iv = random(suite.ivLength);
  const { passphrase } = protection;
  const secret = native.pbkdf2(
    "sha256",
    passphrase,
    salt,
    ROUNDS,
    suite.keyLength,
  );
  const settings = sequence(
    element(OCTETS, salt),
    integer(unsigned(ROUNDS)),
    sequence(oid(HMAC_SHA256), NULL),
  );
  const parameters = sequence(
    sequence(oid(PBKDF2), settings),
    sequence(oid(cipher as string), element(OCTETS, iv)),
  );
  return sequence(
    sequence(oid(PBES2), parameters),
    element(OCTETS, whole(start(suite, "encrypt", view(secret), iv), der)),
  );
}

export function incompatible(encoding: string, problem: string): Error {
  return failure(
    "ERR_CRYPTO_INCOMPATIBLE_KEY_OPTIONS",
    `The selected key encoding ${encoding} ${problem}.`,
  );
}

function armor(label: string, der: Buffer, headers = ""): string {
  const lines = der.toString("base64").replace(/.{1,64}/g, "$&\n");
  return `-----BEGIN ${label}-----\n${headers}${lines}-----END ${label}-----\n`;
}

function protectingSuite(name: string): Suite {
  const suite = suiteNamed(name);
  if (suite.mode !== "cbc") throw unsupported(`Encrypting a key with ${name}`);
  return suite;
}

/** Derives a key as OpenSSL does for the structures from before PKCS #8. */
function traditionalKey(suite: Suite, passphrase: Buffer, iv: Buffer): Buffer {
  const md5 = digestNamed("md5");
  const first = digestOf(md5, passphrase, iv.subarray(0, 8));
  const second = digestOf(md5, first, passphrase, iv.subarray(0, 8));
  return Buffer.concat([first, second]).subarray(0, suite.keyLength);
}

function required(passphrase?: Buffer): Buffer {
  if (passphrase) return passphrase;
  throw failure(
    "ERR_MISSING_PASSPHRASE",
    "Passphrase required for encrypted key",
    TypeError,
  );
}

function unknownEncryption(): Error {
  return unsupported(
    "The encryption of this key",
    "convert it with `openssl pkcs8 -topk8 -v2 aes-256-cbc`",
  );
}
