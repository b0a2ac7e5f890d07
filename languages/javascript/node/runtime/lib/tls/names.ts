// Decides whether a certificate is for a host.

import { isIP } from "node:net";
import type { PeerCertificate } from "node:tls";

export function checkServerIdentity(
  hostname: string,
  cert: PeerCertificate,
): Error | undefined {
  const host = `${hostname}`.replace(/\.$/, "");
  const reason = mismatch(host, cert);
  if (!reason) return undefined;
  const error = new Error(
    `Hostname/IP does not match certificate's altnames: ${reason}`,
  );
  return Object.assign(error, {
    code: "ERR_TLS_CERT_ALTNAME_INVALID",
    reason,
    host,
    cert,
  });
}

/** Writes an IPv6 address with all of its groups, as OpenSSL does. */
export function canonicalAddress(address: string): string {
  if (!address.includes(":")) return address;
  const [head, tail = []] = new URL(
    `http://[${address.split("%")[0]}]`,
  ).hostname
    .slice(1, -1)
    .split("::")
    .map((part) => part.split(":").filter(Boolean));
  return [...head, ...Array(8 - head.length - tail.length).fill("0"), ...tail]
    .join(":")
    .toUpperCase();
}

function mismatch(
  host: string,
  { subject, subjectaltname = "" }: PeerCertificate,
): string | undefined {
  const listed = (kind: string): string[] =>
    subjectaltname
      .split(", ")
      .filter((name) => name.startsWith(kind))
      .map((name) => name.slice(kind.length));
  if (isIP(host)) {
    const addresses = listed("IP Address:");
    if (addresses.map(canonicalAddress).includes(canonicalAddress(host)))
      return undefined;
    return `IP: ${host} is not in the cert's list: ${addresses.join(", ")}`;
  }
  const names = listed("DNS:");
  const patterns = names.length > 0 ? names : [subject?.CN ?? []].flat();
  if (patterns.some((pattern) => matches(host, pattern))) return undefined;
  if (names.length > 0)
    return `Host: ${host}. is not in the cert's altnames: ${subjectaltname}`;
  return patterns.length > 0
    ? `Host: ${host}. is not cert's CN: ${patterns}`
    : "Cert does not contain a DNS name";
}

/** A wildcard stands for a part of the first label, in a name of at least three. */
function matches(host: string, pattern: string): boolean {
  if (/[^!-~]/.test(host + pattern)) return false;
  const [first, ...domain] = host.toLowerCase().split(".");
  const [wanted, ...rest] = pattern.toLowerCase().replace(/\.$/, "").split(".");
  if ([first, ...domain].includes("") || domain.join(".") !== rest.join("."))
    return false;
  const [prefix, suffix, ...more] = wanted.split("*");
  if (suffix === undefined || wanted.includes("xn--")) return first === wanted;
  return (
    more.length === 0 &&
    rest.length >= 2 &&
    first.startsWith(prefix) &&
    first.slice(prefix.length).endsWith(suffix)
  );
}
