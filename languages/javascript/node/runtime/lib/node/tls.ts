// The module `tls`.

import type { SecureContextOptions, TlsOptions } from "node:tls";
import { defaults, SUITES } from "../tls/algorithms.js";
import { SecureContext } from "../tls/context.js";
import { defaultRoots, extraRoots, systemRoots } from "../tls/roots.js";
import { type Listener, Server } from "../tls/server.js";
import { refused } from "../unsupported.js";

export { connect } from "../tls/client.js";
export { checkServerIdentity } from "../tls/names.js";
export { TLSSocket } from "../tls/socket.js";
export { SecureContext, Server };

export const {
  DEFAULT_CIPHERS,
  DEFAULT_ECDH_CURVE,
  DEFAULT_MAX_VERSION,
  DEFAULT_MIN_VERSION,
} = defaults;
export const setDefaultCACertificates = refused(
  "`tls.setDefaultCACertificates`",
  "set SSL_CERT_FILE or NODE_EXTRA_CA_CERTS",
);

/** It is filled at its first use, because most programs that load this module never read it. */
export const rootCertificates = new Proxy<string[]>(
  [],
  Object.fromEntries(
    (["get", "has", "ownKeys", "getOwnPropertyDescriptor"] as const).map(
      (trap) => [
        trap,
        (list: string[], key: string) => {
          if (Object.isExtensible(list))
            Object.freeze(Object.assign(list, getCACertificates("system")));
          return Reflect[trap](list, key);
        },
      ],
    ),
  ),
);

export function getCACertificates(
  type: "default" | "system" | "bundled" | "extra" = "default",
): string[] {
  const roots = {
    default: defaultRoots,
    system: systemRoots,
    bundled: systemRoots,
    extra: extraRoots,
  }[type]();
  return roots.map(
    (raw) =>
      `-----BEGIN CERTIFICATE-----\n${raw.toString("base64").replace(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----`,
  );
}

export function getCiphers(): string[] {
  return SUITES.map(({ name }) => name.toLowerCase()).sort();
}

export function createSecureContext(
  options?: SecureContextOptions,
): SecureContext {
  return new SecureContext(options ?? {});
}

export function createServer(
  options?: TlsOptions,
  listener?: Listener,
): Server {
  return Server(options, listener);
}

export default defaults;
