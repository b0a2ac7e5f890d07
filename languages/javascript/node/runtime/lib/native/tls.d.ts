export type Purpose = "client" | "server";

/** Suites and groups have IANA's numbers, in the order of preference. */
export type Settings = {
  isServer: boolean;
  suites: number[];
  groups: number[];
  protocols: Uint8Array[];
  identity: Identity | undefined;
  servername: string | undefined;
  requestCert: boolean;
  rejectUnauthorized: boolean;
  honorCipherOrder: boolean;
};

export type Agreement = {
  chain: Uint8Array[];
  suite: number;
  protocol?: string;
  servername?: string;
};

export class Identity {
  constructor(chain: Uint8Array[], key: Uint8Array);
}

export class Session {
  constructor(settings: Settings);
  receive(bytes: Uint8Array): {
    text: Uint8Array;
    hasEnded: boolean;
    fault?: string;
    /** The new lines for the event `keylog`. */
    secrets: string[];
  };
  send(text: Uint8Array): void;
  end(): void;
  output(): Uint8Array | undefined;
  agreement(): Agreement | undefined;
}

/** Returns the error of the crate `webpki`, if there is one. */
export function chain_fault(
  leaf: Uint8Array,
  intermediates: Uint8Array[],
  roots: Uint8Array[],
  purpose: Purpose,
): string | undefined;
export function has_signed(
  issuer: Uint8Array,
  algorithm: Uint8Array,
  message: Uint8Array,
  signature: Uint8Array,
): boolean;
