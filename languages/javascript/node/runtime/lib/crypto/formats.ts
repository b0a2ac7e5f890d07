// Formats of keys and signatures that upstream's `crypto` lacks.

import { Buffer } from "node:buffer";
import type { KeyObject } from "node:crypto";
import { members, TAG } from "../tls/der.js";

type Options = { dsaEncoding?: string };

/** Returns the first key or certificate in the strict form. OpenSSL also takes other line lengths, and text around it. */
export function strictPem(text: string, preferred = ""): string {
  const blocks = [
    ...text.matchAll(
      /-----BEGIN ([A-Z ]*(?:KEY|CERTIFICATE))-----([\s\w+/=]*)-----END/g,
    ),
  ];
  const [, label, body] = blocks.find(([, it]) => it.includes(preferred)) ?? [];
  return label
    ? `-----BEGIN ${label}-----\n${body.replace(/\s/g, "").replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`
    : text;
}

/** Converts a signature from DER to the encoding that the options ask for. */
export function encodeSignature(
  der: Uint8Array,
  key: KeyObject,
  options: Options,
): Uint8Array {
  const size = fixedSize(key, options);
  if (!size) return der;
  return Buffer.concat(
    members(Buffer.from(der)).map(({ content }) =>
      Buffer.concat([Buffer.alloc(size), content]).subarray(-size),
    ),
  );
}

/** Converts a signature to DER. One of the wrong length becomes empty, which is invalid. */
export function decodeSignature(
  signature: Uint8Array,
  key: KeyObject,
  options: Options,
): Uint8Array {
  const size = fixedSize(key, options);
  if (!size) return signature;
  if (signature.length !== 2 * size) return new Uint8Array();
  const body = [0, size].flatMap((start) => {
    const bytes = [0, ...signature.subarray(start, start + size)];
    while (bytes[0] === 0 && bytes[1] < 0x80) bytes.shift();
    return [TAG.integer, bytes.length, ...bytes];
  });
  return Uint8Array.of(TAG.sequence, body.length, ...body);
}

/** Reads a public key in the format `raw` of Web Crypto. Without a curve, it is for Ed25519. */
export function rawToJwk(raw: Uint8Array, crv?: string): object {
  const part = (start: number, end?: number): string =>
    Buffer.from(raw.subarray(start, end)).toString("base64url");
  const middle = (raw.length + 1) / 2;
  return crv
    ? { kty: "EC", crv, x: part(1, middle), y: part(middle) }
    : { kty: "OKP", crv: "Ed25519", x: part(0) };
}

export function exportRaw(key: KeyObject): ArrayBuffer {
  return new Uint8Array(
    members(key.export({ type: "spki", format: "der" }))[1].content.subarray(1),
  ).buffer;
}

/** Returns the properties that Web Crypto's `algorithm` has for an RSA key. */
export function rsaDetails({
  asymmetricKeyDetails: details = {},
}: KeyObject): object {
  const bytes = [];
  for (let rest = details.publicExponent; rest; rest >>= 8n)
    bytes.unshift(Number(rest & 0xffn));
  return {
    modulusLength: details.modulusLength,
    publicExponent: Uint8Array.from(bytes),
  };
}

/** Returns the size of each of a signature's two numbers, unless they are in DER. */
function fixedSize(key: KeyObject, { dsaEncoding = "der" }: Options): number {
  if (dsaEncoding === "der") return 0;
  if (dsaEncoding !== "ieee-p1363")
    throw Object.assign(
      new TypeError("The property 'options.dsaEncoding' is invalid"),
      { code: "ERR_INVALID_ARG_VALUE" },
    );
  const { namedCurve, divisorLength = 0 } = key.asymmetricKeyDetails ?? {};
  return Math.ceil(Number(namedCurve?.match(/\d+/) ?? divisorLength) / 8);
}
