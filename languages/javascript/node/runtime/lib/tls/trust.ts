// Decides whether a peer's certificate is trusted, with OpenSSL's errors.

import { chain_fault, type Purpose } from "../native/tls.js";
import { Certificate } from "./certificate.js";

/** The longest chain that the crate `webpki` follows. It also bounds the work that a peer can cause here. */
const DEPTH_MAX = 8;
const PURPOSES = { server: "1.3.6.1.5.5.7.3.1", client: "1.3.6.1.5.5.7.3.2" };
const MESSAGES = {
  CERT_HAS_EXPIRED: "certificate has expired",
  CERT_NOT_YET_VALID: "certificate is not yet valid",
  CERT_REJECTED: "certificate rejected",
  DEPTH_ZERO_SELF_SIGNED_CERT: "self-signed certificate",
  INVALID_PURPOSE: "unsupported certificate purpose",
  SELF_SIGNED_CERT_IN_CHAIN: "self-signed certificate in certificate chain",
  UNABLE_TO_GET_ISSUER_CERT: "unable to get issuer certificate",
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: "unable to get local issuer certificate",
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: "unable to verify the first certificate",
};

export type Fault = Error & { code?: string };

export class Chain {
  leaf: Certificate;
  #sent: Certificate[];
  #trusted: Certificate[] = [];

  /** Parses only those of the many trusted certificates that can be part of the chain. */
  constructor(sent: Buffer[], store: Buffer[]) {
    this.#sent = sent
      .slice(0, 2 * DEPTH_MAX)
      .map((raw) => new Certificate(raw));
    this.leaf = this.#sent[0];
    const issuers = new Set(
      this.#sent.map(({ issuer }) => issuer.toString("hex")),
    );
    for (const issuer of issuers) {
      const name = Buffer.from(issuer, "hex");
      for (const found of store
        .filter((raw) => raw.includes(name))
        .map((raw) => new Certificate(raw))) {
        this.#trusted.push(found);
        issuers.add(found.issuer.toString("hex"));
      }
    }
  }

  /** Follows the signatures from the leaf, as far as they lead. */
  path(): Certificate[] {
    const path = [this.leaf];
    for (let last = this.leaf; path.length < DEPTH_MAX && !last.isSelfIssued;) {
      const next = [...this.#trusted, ...this.#sent].find((it) =>
        last.isSignedBy(it),
      );
      if (!next) break;
      path.push(next);
      last = next;
    }
    return path;
  }

  /** Does not look at the host's name. */
  fault(purpose: Purpose, allowsPartial: boolean): Fault | undefined {
    const { leaf } = this;
    const own = ownFault(leaf, purpose);
    if (own) return own;
    const ends = this.#trusted.filter(
      (it) => (allowsPartial || it.isSelfIssued) && !ownFault(it, purpose),
    );
    if (ends.some(({ raw }) => raw.equals(leaf.raw))) return undefined;
    // A leaf without DNS names is judged by its common name, to which `webpki` applies no constraints.
    const hasHiddenName =
      purpose === "server" &&
      !leaf.names?.some((name) => name.startsWith("DNS:"));
    const canIssue = (it: Certificate): boolean =>
      (it.isAuthority || (it.isVersion1 && it.isSelfIssued)) &&
      !(hasHiddenName && it.constrainsNames);
    const roots = ends.filter(canIssue);
    const others = [...this.#sent.slice(1), ...this.#trusted].filter(
      (it) => canIssue(it) && !roots.includes(it),
    );
    const reason = chain_fault(
      leaf.raw,
      others.map(({ raw }) => raw),
      roots.map(({ raw }) => raw),
      purpose,
    );
    if (!reason) return undefined;
    // OpenSSL accepts these leaves, and its usual commands make them.
    const isUnusual =
      leaf.isVersion1 || (leaf.isAuthority && reason === "CaUsedAsEndEntity");
    if (
      isUnusual &&
      roots.some((root) => !root.constrainsNames && leaf.isSignedBy(root))
    )
      return undefined;
    return this.#explain(reason, purpose);
  }

  #explain(reason: string, purpose: Purpose): Fault {
    if (reason.startsWith("UnsupportedSignature"))
      return fault(
        "CERT_REJECTED",
        "its signature's algorithm is not supported",
      );
    const path = this.path();
    const last = path[path.length - 1];
    if (!this.#trusted.includes(last)) {
      if (path.length === 1)
        return fault(
          last.isSelfIssued
            ? "DEPTH_ZERO_SELF_SIGNED_CERT"
            : "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
        );
      return fault(
        last.isSelfIssued
          ? "SELF_SIGNED_CERT_IN_CHAIN"
          : "UNABLE_TO_GET_ISSUER_CERT_LOCALLY",
      );
    }
    if (!last.isSelfIssued) return fault("UNABLE_TO_GET_ISSUER_CERT");
    const detail =
      reason === "UnknownIssuer" ? "its issuer may not issue it" : reason;
    return (
      path.map((it) => ownFault(it, purpose)).find(Boolean) ??
      fault("CERT_REJECTED", detail)
    );
  }
}

export function fault(code: keyof typeof MESSAGES, detail?: string): Fault {
  return Object.assign(
    new Error(MESSAGES[code] + (detail ? `: ${detail}` : "")),
    { code },
  );
}

function ownFault(
  { notBefore, notAfter, purposes }: Certificate,
  purpose: Purpose,
): Fault | undefined {
  if (!(Date.now() <= notAfter)) return fault("CERT_HAS_EXPIRED");
  if (!(Date.now() >= notBefore)) return fault("CERT_NOT_YET_VALID");
  return purposes && !purposes.includes(PURPOSES[purpose])
    ? fault("INVALID_PURPOSE")
    : undefined;
}
