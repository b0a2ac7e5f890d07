// `KeyObject`, and the other forms in which a program passes a key.

import { Buffer } from "node:buffer";
import {
  ERR_INVALID_ARG_TYPE,
  ERR_INVALID_ARG_VALUE,
} from "__wasm_rquickjs_builtin/internal/errors";
import { validateObject } from "__wasm_rquickjs_builtin/internal/validators";
import * as native from "../native/crypto.js";
import { bytes, failure, isBinary } from "./arguments.js";
import { CLONE, keys } from "./brands.js";
import { type Structure, undecodable, writeKey } from "./der.js";
import { type Jwk, readJwk, writeJwk } from "./jwk.js";
import {
  type Material,
  modulusBits,
  type PairKey,
  publicPart,
  typeOf,
} from "./material.js";
import {
  incompatible,
  type Protection,
  readDer,
  readPem,
  writeDer,
  writePem,
} from "./pem.js";

export type Encoding = {
  format?: string;
  type?: string;
  cipher?: string;
  passphrase?: unknown;
};

type Source = Encoding & { key?: unknown; encoding?: string };

const STRUCTURES = {
  public: ["spki", "pkcs1"],
  private: ["pkcs8", "pkcs1", "sec1"],
};

export class KeyObject {
  constructor(token?: unknown) {
    if (token !== keys)
      throw new ERR_INVALID_ARG_TYPE("handle", "object", undefined);
  }

  static from(key: object): KeyObject {
    const found = keys.get(key);
    if (found?.form !== "CryptoKey")
      throw new ERR_INVALID_ARG_TYPE("key", "CryptoKey", key);
    return keyObject(found.material);
  }

  get type(): string {
    return typeOf(materialOf(this));
  }

  get symmetricKeySize(): number | undefined {
    const key = materialOf(this);
    return key.kind === "secret" ? key.secret.length : undefined;
  }

  get asymmetricKeyType(): string | undefined {
    const { kind } = materialOf(this);
    return kind === "secret" ? undefined : kind;
  }

  get asymmetricKeyDetails(): object | undefined {
    const key = materialOf(this);
    if (key.kind === "secret") return undefined;
    if (key.kind !== "rsa")
      return key.kind === "ec" ? { namedCurve: key.curve.name } : {};
    const publicExponent = BigInt(`0x${key.numbers[1].toString("hex")}`);
    return { modulusLength: modulusBits(key), publicExponent };
  }

  get [Symbol.toStringTag](): string {
    return "KeyObject";
  }

  [CLONE](): KeyObject {
    return keyObject(materialOf(this));
  }

  equals(other: unknown): boolean {
    if (!(other instanceof KeyObject))
      throw new ERR_INVALID_ARG_TYPE("otherKeyObject", "KeyObject", other);
    return (
      this.type === other.type && native.equal(identity(this), identity(other))
    );
  }

  export(options?: Encoding): Buffer | Jwk | string {
    const key = materialOf(this);
    if (key.kind !== "secret") return exportPair(key, options as Encoding);
    if (options !== undefined) validateObject(options, "options");
    if (options?.format === "jwk") return writeJwk(key);
    if ((options?.format ?? "buffer") === "buffer")
      return Buffer.from(key.secret);
    throw new ERR_INVALID_ARG_VALUE("options.format", options?.format);
  }
}

export function keyObject(material: Material): KeyObject {
  const object = new KeyObject(keys);
  keys.set(object, { form: "KeyObject", material });
  return object;
}

export function materialOf(key: object): Material {
  const found = keys.get(key);
  if (!found) throw new ERR_INVALID_ARG_TYPE("key", "KeyObject", key);
  return found.material;
}

export function createSecretKey(key: unknown, encoding?: string): KeyObject {
  const secret = Buffer.from(bytes(key, "key", encoding));
  return keyObject({ kind: "secret", secret });
}

export function createPublicKey(source: unknown): KeyObject {
  const given = keys.get(source as object)?.material;
  if (given && typeOf(given) !== "private") throw wrongType(given, "private");
  return keyObject(publicPart(pairOf(source, "public")));
}

export function createPrivateKey(source: unknown): KeyObject {
  // Libraries try this to find out what they were given.
  if (keys.has(source as object)) bytes(source, "key");
  return keyObject(pairOf(source, "private"));
}

/** The result may share the argument's memory. */
export function secretOf(key: unknown, encoding?: unknown): Buffer {
  const given = keys.get(key as object)?.material;
  if (!given) return bytes(key, "key", encoding);
  if (given.kind !== "secret") throw wrongType(given, "secret");
  return given.secret;
}

/** A private key also serves where a public one is wanted. */
export function pairOf(source: unknown, wanted: "private" | "public"): PairKey {
  const isBare =
    typeof source !== "object" ||
    !source ||
    isBinary(source) ||
    keys.has(source);
  const options = (isBare ? { key: source } : source) as Source;
  const given = keys.get(options.key as object)?.material;
  if (!given) return parse(options, wanted);
  if (
    given.kind === "secret" ||
    (wanted === "private" && typeOf(given) !== wanted)
  )
    throw wrongType(given, wanted === "public" ? "private or public" : wanted);
  return given;
}

function parse(source: Source, wanted: "private" | "public"): PairKey {
  const { format = "pem", type = "", encoding } = source;
  if (format === "jwk") return readJwk(source.key as Jwk, wanted);
  const data = bytes(source.key, "key", encoding);
  const passphrase =
    (source.passphrase ?? undefined) === undefined
      ? undefined
      : bytes(source.passphrase, "key.passphrase", encoding);
  if (format === "pem")
    return readPem(data.toString("latin1"), wanted, passphrase);
  if (format !== "der")
    throw new ERR_INVALID_ARG_VALUE("options.format", format);
  if (![...STRUCTURES.private, ...STRUCTURES[wanted]].includes(type))
    throw new ERR_INVALID_ARG_VALUE("options.type", source.type);
  const key = readDer(data, type as Structure, passphrase);
  if (wanted === "private" && typeOf(key) !== wanted) throw undecodable();
  return key;
}

export function exportPair(
  key: PairKey,
  options: Encoding,
): Buffer | Jwk | string {
  validateObject(options, "options");
  const { format, type = "" } = options;
  const visibility = typeOf(key) as "private" | "public";
  if (format === "jwk") {
    if (
      visibility === "private" &&
      (options.passphrase ?? options.cipher) !== undefined
    )
      throw incompatible(format, "does not support encryption");
    return writeJwk(key);
  }
  if (format !== "pem" && format !== "der")
    throw new ERR_INVALID_ARG_VALUE("options.format", format);
  if (!STRUCTURES[visibility].includes(type))
    throw new ERR_INVALID_ARG_VALUE("options.type", options.type);
  const only = { pkcs1: "rsa", sec1: "ec" }[type];
  if (only && only !== key.kind)
    throw incompatible(type, `can only be used for ${only.toUpperCase()} keys`);
  const protection =
    visibility === "private" ? protectionOf(options) : undefined;
  const write = format === "pem" ? writePem : writeDer;
  return write(key, type as Structure, protection);
}

function protectionOf({
  cipher,
  passphrase,
}: Encoding): Protection | undefined {
  if ((cipher ?? passphrase) === undefined) return undefined;
  if (typeof cipher !== "string")
    throw new ERR_INVALID_ARG_VALUE("options.cipher", cipher);
  if (typeof passphrase !== "string" && !isBinary(passphrase))
    throw new ERR_INVALID_ARG_VALUE("options.passphrase", passphrase);
  return { cipher, passphrase: bytes(passphrase, "options.passphrase") };
}

function identity(object: KeyObject): Buffer {
  const key = materialOf(object);
  return key.kind === "secret" ? key.secret : writeKey(publicPart(key), "spki");
}

function wrongType(key: Material, expected: string): Error {
  return failure(
    "ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE",
    `Invalid key object type ${typeOf(key)}, expected ${expected}.`,
    TypeError,
  );
}
