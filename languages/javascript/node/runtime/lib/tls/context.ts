// The checked options of `tls.createSecureContext`.

import { createPrivateKey } from "node:crypto";
import type { SecureContextOptions } from "node:tls";
import { Identity } from "../native/tls.js";
import { unsupported } from "../unsupported.js";
import { groupsOf, suitesOf } from "./algorithms.js";
import { blocks } from "./der.js";
import { defaultRoots } from "./roots.js";

/** The options that cannot be honored, and what to do instead. */
const REFUSED: Record<string, string | undefined> = {
  ALPNCallback: "use `ALPNProtocols`",
  clientCertEngine: "use `cert`",
  crl: undefined,
  enableTrace: undefined,
  onread: "listen for `data`",
  pfx: "convert it with `openssl pkcs12`, and use `key` and `cert`",
  privateKeyEngine: "use `key`",
  pskCallback: undefined,
  requestOCSP: undefined,
  sigalgs: undefined,
};

export class SecureContext {
  suites: number[];
  groups: number[];
  identity: Identity | undefined;
  allowsPartialChain: boolean;
  context = {
    addCACert: (pem: unknown): void => {
      this.#roots = [
        ...this.roots,
        ...blocks(textOf("ca", pem), "CERTIFICATE"),
      ];
    },
  };
  #roots: Buffer[] | undefined;

  constructor(
    options: SecureContextOptions & { allowPartialTrustChain?: boolean },
  ) {
    refuseOptions(options);
    this.suites = suitesOf(options);
    this.groups = groupsOf(options);
    this.identity = identityOf(options);
    this.allowsPartialChain = Boolean(options.allowPartialTrustChain);
    if (options.ca)
      this.#roots = [options.ca]
        .flat()
        .flatMap((pem) => blocks(textOf("ca", pem), "CERTIFICATE"));
  }

  get roots(): Buffer[] {
    return this.#roots ?? defaultRoots();
  }
}

export function refuseOptions(options: object): void {
  for (const [name, hint] of Object.entries(REFUSED))
    if ([Reflect.get(options, name)].flat().some(Boolean))
      throw unsupported(`The TLS option \`${name}\``, hint);
}

function identityOf({
  key,
  cert,
  passphrase,
}: SecureContextOptions): Identity | undefined {
  const [keys, chains] = [key, cert].map(
    (value) => [value || []].flat() as unknown[],
  );
  if (keys.length > 1 || chains.length > 1)
    throw unsupported(
      "More than one TLS `key` or `cert`",
      "put a chain into one string",
    );
  if (keys.length === 0 || chains.length === 0) return undefined;
  const entry = keys[0] as { pem?: unknown; passphrase?: string };
  const pem = textOf("key", entry.pem ?? entry);
  const der = pem.includes("ENCRYPTED")
    ? createPrivateKey({
        key: pem,
        passphrase: entry.passphrase ?? passphrase,
      }).export({ type: "pkcs8", format: "der" })
    : required("key", blocks(pem, "PRIVATE KEY"))[0];
  return new Identity(
    required("cert", blocks(textOf("cert", chains[0]), "CERTIFICATE")),
    der,
  );
}

function required(option: string, found: Buffer[]): Buffer[] {
  if (found.length > 0) return found;
  throw Object.assign(
    new Error(`The TLS option \`${option}\` is not in PEM format`),
    { code: "ERR_OSSL_PEM_NO_START_LINE" },
  );
}

function textOf(option: string, value: unknown): string {
  if (typeof value === "string") return value;
  if (ArrayBuffer.isView(value))
    return Buffer.from(
      value.buffer,
      value.byteOffset,
      value.byteLength,
    ).toString();
  throw Object.assign(
    new TypeError(
      `The "options.${option}" property must be a string or a Buffer`,
    ),
    { code: "ERR_INVALID_ARG_TYPE" },
  );
}
