// Turns OpenSSL's options for versions, ciphers and curves into those that rustls has.

import type { SecureContextOptions } from "node:tls";
import { unsupported } from "../unsupported.js";

export type Suite = {
  id: number;
  name: string;
  standardName: string;
  version: string;
};

export const SUITES: Suite[] = (
  [
    [0x1302, "TLS_AES_256_GCM_SHA384"],
    [0x1303, "TLS_CHACHA20_POLY1305_SHA256"],
    [0x1301, "TLS_AES_128_GCM_SHA256"],
    [
      0xc02f,
      "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
      "ECDHE-RSA-AES128-GCM-SHA256",
    ],
    [
      0xc02b,
      "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
      "ECDHE-ECDSA-AES128-GCM-SHA256",
    ],
    [
      0xc030,
      "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
      "ECDHE-RSA-AES256-GCM-SHA384",
    ],
    [
      0xc02c,
      "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
      "ECDHE-ECDSA-AES256-GCM-SHA384",
    ],
    [
      0xcca8,
      "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
      "ECDHE-RSA-CHACHA20-POLY1305",
    ],
    [
      0xcca9,
      "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
      "ECDHE-ECDSA-CHACHA20-POLY1305",
    ],
  ] as [number, string, string?][]
).map(([id, standardName, name]) => ({
  id,
  standardName,
  name: name ?? standardName,
  version: name ? "TLSv1.2" : "TLSv1.3",
}));

/** The module `tls` itself, so that a program can change them. */
export const defaults = {
  DEFAULT_CIPHERS: SUITES.map(({ name }) => name).join(":"),
  DEFAULT_ECDH_CURVE: "auto",
  DEFAULT_MAX_VERSION: "TLSv1.3",
  DEFAULT_MIN_VERSION: "TLSv1.2",
};

const VERSIONS = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
/** `SSL_OP_NO_TLSv1_2` and `SSL_OP_NO_TLSv1_3`. The other bits allow or forbid what rustls never does. */
const FORBIDS: Record<string, number> = {
  "TLSv1.2": 1 << 27,
  "TLSv1.3": 1 << 29,
};
const GROUPS: Record<string, number[]> = {
  auto: [29, 23, 24],
  x25519: [29],
  "p-256": [23],
  prime256v1: [23],
  "p-384": [24],
  secp384r1: [24],
};
/** OpenSSL's classes of ciphers, each with the part of a name that its members here have. Other classes have no members. */
const CLASSES = new Map([
  ...[
    "ALL",
    "DEFAULT",
    "HIGH",
    "TLSv1.2",
    "ECDH",
    "ECDHE",
    "EECDH",
    "kECDHE",
    "kEECDH",
  ].map((it) => [it, ""] as const),
  ...["AES", "AES128", "AES256", "CHACHA20", "ECDSA"].map(
    (it) => [it, it] as const,
  ),
  ["AESGCM", "GCM"],
  ["aECDSA", "ECDSA"],
  ["aRSA", "RSA"],
]);

/** The starts of the names of OpenSSL's ciphers and classes, including those that rustls lacks. */
const KNOWN_TO_OPENSSL =
  /^(@|ALL|COMPLEMENTOF|DEFAULT|HIGH|MEDIUM|SSLv3|SUITEB|TLS|AES|ARIA|CAMELLIA|CHACHA20|SHA|[aek]?(A?ECDH|[AE]?DH|EECDH|DSS|ECDSA|NULL|PSK|RSA|SRP))/;

export function suitesOf(options: SecureContextOptions): number[] {
  const versions = versionsOf(options);
  const list = options.ciphers || defaults.DEFAULT_CIPHERS;
  const suites = ciphersOf(list).filter(({ version }) =>
    versions.includes(version),
  );
  if (suites.length === 0 || /@SECLEVEL=[3-9]/.test(list))
    throw unsupported(
      `The TLS option \`ciphers\` with \`${list}\``,
      "see `tls.getCiphers()`",
    );
  return suites.map(({ id }) => id);
}

export function groupsOf({ ecdhCurve }: SecureContextOptions): number[] {
  const list = ecdhCurve || defaults.DEFAULT_ECDH_CURVE;
  const groups = list
    .split(":")
    .flatMap((name) => GROUPS[name.toLowerCase()] ?? []);
  if (groups.length === 0)
    throw unsupported(
      `The TLS option \`ecdhCurve\` with \`${list}\``,
      "use X25519, P-256 or P-384",
    );
  return [...new Set(groups)];
}

function versionsOf({
  minVersion,
  maxVersion,
  secureProtocol,
  secureOptions,
}: SecureContextOptions): string[] {
  const [min, max] = [
    minVersion ?? defaults.DEFAULT_MIN_VERSION,
    maxVersion ?? defaults.DEFAULT_MAX_VERSION,
  ];
  for (const version of [min, max])
    if (!VERSIONS.includes(version))
      throw Object.assign(
        new TypeError(`${version} is not a valid TLS protocol version`),
        { code: "ERR_TLS_INVALID_PROTOCOL_VERSION" },
      );
  const method = (secureProtocol || "TLS")
    .replace(/(_client|_server)?_method$/, "")
    .replace("_", ".");
  const versions = Object.keys(FORBIDS).filter(
    (it) =>
      min <= it &&
      it <= max &&
      ["TLS", "SSLv23", it].includes(method) &&
      !(Number(secureOptions) & FORBIDS[it]),
  );
  if (versions.length === 0)
    throw unsupported(
      "TLS before version 1.2",
      "check the options `maxVersion`, `secureProtocol` and `secureOptions`",
    );
  return versions;
}

function ciphersOf(list: string): Suite[] {
  const rules = list.split(/[:, ]+/);
  if (!rules.some((rule) => KNOWN_TO_OPENSSL.test(rule.replace(/^[!+-]/, ""))))
    throw Object.assign(new Error(`no cipher match for \`${list}\``), {
      code: "ERR_SSL_NO_CIPHER_MATCH",
    });
  const select = (rule: string): Suite[] =>
    SUITES.filter(
      ({ name, version }) =>
        name === rule ||
        (version === "TLSv1.2" &&
          rule
            .split("@")[0]
            .split("+")
            .every((it) => name.includes(CLASSES.get(it) ?? "?"))),
    );
  // A list that names no suite of TLS 1.3 leaves them all on.
  const implied = rules.some((rule) => rule.startsWith("TLS_"))
    ? []
    : SUITES.filter(({ version }) => version === "TLSv1.3");
  const removed = rules
    .filter((rule) => /^[!-]/.test(rule))
    .flatMap((rule) => select(rule.slice(1)));
  return [...new Set([...implied, ...rules.flatMap(select)])].filter(
    (suite) => !removed.includes(suite),
  );
}
