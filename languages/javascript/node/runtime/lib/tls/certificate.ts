// Reads an X.509 certificate.

import { createHash } from "node:crypto";
import type { PeerCertificate } from "node:tls";
import { has_signed } from "../native/tls.js";
import {
  type Element,
  elements,
  identifier,
  members,
  TAG,
  text,
  time,
} from "./der.js";
import { canonicalAddress } from "./names.js";

const VERSION_TAG = 0xa0;
const EXTENSIONS_TAG = 0xa3;
const SIGNS_CERTIFICATES = 0x04;
const RSA = "1.2.840.113549.1.1.1";
const EXTENSION = {
  keyUsage: "2.5.29.15",
  names: "2.5.29.17",
  basicConstraints: "2.5.29.19",
  nameConstraints: "2.5.29.30",
  purposes: "2.5.29.37",
};
const ATTRIBUTES: Record<string, string> = {
  "2.5.4.3": "CN",
  "2.5.4.5": "serialNumber",
  "2.5.4.6": "C",
  "2.5.4.7": "L",
  "2.5.4.8": "ST",
  "2.5.4.10": "O",
  "2.5.4.11": "OU",
  "0.9.2342.19200300.100.1.1": "UID",
  "0.9.2342.19200300.100.1.25": "DC",
  "1.2.840.113549.1.9.1": "emailAddress",
};
const NAME_KINDS = new Map([
  [0x81, "email"],
  [0x82, "DNS"],
  [0x86, "URI"],
  [0x87, "IP Address"],
]);

export class Certificate {
  raw: Buffer;
  isVersion1: boolean;
  issuer: Buffer;
  subject: Buffer;
  publicKey: Buffer;
  notBefore: number;
  notAfter: number;
  #serial: Buffer;
  #extensions = new Map<string, Buffer>();

  constructor(raw: Buffer) {
    const fields = members(members(raw)[0].whole);
    this.raw = raw;
    this.isVersion1 = fields[0].tag !== VERSION_TAG;
    const [serial, , issuer, validity, subject, key, ...rest] = fields.slice(
      this.isVersion1 ? 0 : 1,
    );
    this.#serial = serial.content;
    this.issuer = issuer.whole;
    this.subject = subject.whole;
    this.publicKey = key.whole;
    [this.notBefore, this.notAfter] = elements(validity.content).map(time);
    const extensions = rest.find(({ tag }) => tag === EXTENSIONS_TAG);
    for (const { content } of extensions ? members(extensions.content) : []) {
      const parts = elements(content);
      this.#extensions.set(
        identifier(parts[0]),
        parts[parts.length - 1].content,
      );
    }
  }

  get isSelfIssued(): boolean {
    return this.subject.equals(this.issuer);
  }

  get isAuthority(): boolean {
    const [flag] = this.#list(EXTENSION.basicConstraints) ?? [];
    const usage = this.#extensions.get(EXTENSION.keyUsage);
    if (usage && !(elements(usage)[0].content[1] & SIGNS_CERTIFICATES))
      return false;
    return flag?.tag === TAG.boolean && flag.content[0] !== 0;
  }

  get constrainsNames(): boolean {
    return this.#extensions.has(EXTENSION.nameConstraints);
  }

  get purposes(): string[] | undefined {
    return this.#list(EXTENSION.purposes)?.map(identifier);
  }

  /** Such as `DNS:example.com`. */
  get names(): string[] | undefined {
    return this.#list(EXTENSION.names)?.map(alternativeName);
  }

  isSignedBy(other: Certificate): boolean {
    if (!this.issuer.equals(other.subject)) return false;
    const [body, algorithm, signature] = members(this.raw);
    return has_signed(
      other.raw,
      algorithm.content,
      body.whole,
      signature.content.subarray(1),
    );
  }

  /** Returns the form of `getPeerCertificate`. */
  describe(): PeerCertificate {
    const [algorithm, key] = members(this.publicKey);
    const fingerprint = (hash: string): string =>
      hex(createHash(hash).update(this.raw).digest()).replace(/..\B/g, "$&:");
    const { names, purposes } = this;
    return {
      subject: distinguishedName(this.subject),
      issuer: distinguishedName(this.issuer),
      ...(names && { subjectaltname: names.join(", ") }),
      ca: this.isAuthority,
      pubkey:
        identifier(members(algorithm.whole)[0]) === RSA
          ? this.publicKey
          : key.content.subarray(1),
      valid_from: date(this.notBefore),
      valid_to: date(this.notAfter),
      fingerprint: fingerprint("sha1"),
      fingerprint256: fingerprint("sha256"),
      fingerprint512: fingerprint("sha512"),
      ...(purposes && { ext_key_usage: purposes }),
      serialNumber: hex(this.#serial).replace(/^00\B/, ""),
      raw: this.raw,
    } as PeerCertificate;
  }

  #list(extension: string): Element[] | undefined {
    const value = this.#extensions.get(extension);
    return value && members(value);
  }
}

function distinguishedName(bytes: Buffer): PeerCertificate["subject"] {
  const name = Object.create(null);
  for (const { content } of members(bytes).flatMap((set) =>
    elements(set.content),
  )) {
    const [type, value] = elements(content);
    const key = ATTRIBUTES[identifier(type)] ?? identifier(type);
    name[key] = key in name ? [name[key], text(value)].flat() : text(value);
  }
  return name;
}

function alternativeName(element: Element): string {
  const kind = NAME_KINDS.get(element.tag);
  if (!kind) return "othername:<unsupported>";
  if (kind === "IP Address") return `${kind}:${address(element.content)}`;
  const name = text(element);
  // One name must not pass for several in the list.
  return `${kind}:${/[^ -~]|[,"'\\]/.test(name) ? JSON.stringify(name).replaceAll(",", "\\u002c") : name}`;
}

function address(bytes: Buffer): string {
  if (bytes.length === 4) return bytes.join(".");
  return bytes.length === 16
    ? canonicalAddress(hex(bytes).replace(/....\B/g, "$&:"))
    : "<invalid>";
}

function date(milliseconds: number): string {
  const [, day, month, year, clock] = new Date(milliseconds)
    .toUTCString()
    .split(" ");
  return `${month} ${day.replace(/^0/, " ")} ${clock} ${year} GMT`;
}

function hex(bytes: Buffer): string {
  return bytes.toString("hex").toUpperCase();
}
