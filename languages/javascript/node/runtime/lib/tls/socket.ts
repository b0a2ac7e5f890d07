// TLS over any stream. A listener of `secure` judges the peer, and no data passes before it has run.

import net from "node:net";
import { addAbortSignal, type Duplex } from "node:stream";
import type {
  ConnectionOptions,
  DetailedPeerCertificate,
  TLSSocketOptions,
} from "node:tls";
import { type Agreement, Session, type Settings } from "../native/tls.js";
import { refused, unsupported } from "../unsupported.js";
import { SUITES, type Suite } from "./algorithms.js";
import { refuseOptions, SecureContext } from "./context.js";
import { type Done, Layer } from "./layer.js";
import { Chain, type Fault, fault } from "./trust.js";

/** A large write is encrypted in pieces, so that it does not take its size in memory again. */
const PIECE_BYTES = 64 << 10;

export type Options = ConnectionOptions &
  TLSSocketOptions &
  net.SocketConstructorOpts & { highWaterMark?: number };

export class TLSSocket extends Layer {
  declare _handle: object | null;
  encrypted = true;
  authorized = false;
  authorizationError: string | null = null;
  secureConnecting = true;
  alpnProtocol: string | false | null = null;
  servername: string | false | null = null;
  /** The package `mysql` calls it too. */
  ssl = { verifyError: (): Fault | null => this.#verify() ?? null };
  #context: SecureContext;
  #settings: Settings;
  #session: Session | undefined;
  #suite: Suite | undefined;
  #chain: Chain | undefined;
  /** The write or the end that waits for the handshake. */
  #waiting: Done | undefined;
  #hasEnded = false;

  constructor(transport?: Duplex, options: Options = {}) {
    refuseOptions(options);
    if (options.isServer) refuseSelection(options);
    const context = options.secureContext ?? new SecureContext(options);
    if (!(context instanceof SecureContext))
      throw Object.assign(new TypeError("context must be a SecureContext"), {
        code: "ERR_TLS_INVALID_CONTEXT",
      });
    const { highWaterMark, signal } = options;
    super(transport ?? new net.Socket(), {
      allowHalfOpen: (transport ?? options).allowHalfOpen,
      highWaterMark,
    } as Options);
    this.#context = context;
    this.#settings = {
      isServer: Boolean(options.isServer),
      suites: context.suites,
      groups: context.groups,
      identity: context.identity,
      protocols: protocolsOf(options.ALPNProtocols),
      servername: options.servername || undefined,
      requestCert: Boolean(options.requestCert),
      rejectUnauthorized: Boolean(options.rejectUnauthorized),
      honorCipherOrder: options.honorCipherOrder ?? true,
    };
    this.transport.on("close", () => this.#hasEnded || this.destroy());
    // The package `http2-wrapper`, which `got` uses, reads this when it is loaded.
    if (!this._parent) this._handle = { _parentWrap: transport };
    // An aborted signal destroys the socket at once, so its fields must exist.
    if (signal) addAbortSignal(signal, this);
    if (options.isServer) this._start();
  }

  _start(): void {
    if (this.#session || this.destroyed) return;
    this._handle = null;
    if (this.connecting) return void this.once("connect", this._start);
    try {
      this.#session = new Session(this.#settings);
    } catch (error) {
      return void this.destroy(error as Error);
    }
    // The caller adds its listeners first.
    process.nextTick(() => {
      this.#flush();
      if (!this.destroyed) this.takeOver();
    });
  }

  _read(): void {
    if (!this.secureConnecting) this.pull();
  }

  _write(chunk: string | Buffer, encoding: BufferEncoding, done: Done): void {
    const bytes = bytesOf({ chunk, encoding });
    this.counts.bytesWritten += bytes.length;
    this.#whenSecure(done, () => this.#send(bytes, done));
  }

  _writev(chunks: Parameters<typeof bytesOf>[0][], done: Done): void {
    this._write(Buffer.concat(chunks.map(bytesOf)), "utf8", done);
  }

  _final(done: Done): void {
    this.#whenSecure(done, () => {
      // The peer may be gone before this last record. That is no error, and its data must still be read.
      const write = this.transport._write.bind(this.transport);
      this.transport._write = (bytes, encoding, next) =>
        write(bytes, encoding, () => next());
      this.#session?.end();
      this.#flush();
      this.transport.end(() => done());
    });
  }

  _destroy(error: Error | null, done: Done): void {
    this.#session = undefined;
    super._destroy(error, done);
    this.#release(
      error ??
        Object.assign(new Error("write ECANCELED"), { code: "ECANCELED" }),
    );
  }

  getPeerCertificate(isDetailed = false): DetailedPeerCertificate {
    if (!this.#chain) return {} as DetailedPeerCertificate;
    const path = isDetailed ? this.#chain.path() : [this.#chain.leaf];
    const described = path.map(
      (it) => it.describe() as DetailedPeerCertificate,
    );
    for (const [index, it] of described.entries()) {
      const issuer = path[index].isSelfIssued ? it : described[index + 1];
      if (isDetailed && issuer) it.issuerCertificate = issuer;
    }
    return described[0];
  }

  getCipher(): Omit<Suite, "id"> | undefined {
    if (!this.#suite) return undefined;
    const { name, standardName, version } = this.#suite;
    return { name, standardName, version };
  }

  getProtocol(): string | null {
    return this.#suite?.version ?? null;
  }

  setServername(name: string): void {
    this.#settings.servername = name;
  }

  // Sessions are neither resumed nor renegotiated.
  isSessionReused(): boolean {
    return false;
  }
  getSession(): undefined {}
  getTLSTicket(): undefined {}
  disableRenegotiation(): void {}

  protected receive(bytes: Buffer | null): boolean {
    if (!this.#session || this.#hasEnded) return false;
    if (!bytes) return this.#end();
    this._unrefTimer();
    const { text, hasEnded, fault, secrets } = this.#session.receive(bytes);
    for (const line of secrets) this.emit("keylog", Buffer.from(line));
    this.#flush();
    const agreement =
      this.secureConnecting && !fault && this.#session?.agreement();
    if (agreement) this.#secure(agreement);
    if (this.destroyed) return false;
    this.counts.bytesRead += text.length;
    const wantsMore =
      this.secureConnecting ||
      text.length === 0 ||
      this.push(Buffer.from(text.buffer));
    if (fault) this.destroy(protocolError(fault));
    return hasEnded ? this.#end() : wantsMore;
  }

  #secure({ chain, suite, protocol, servername }: Agreement): void {
    this.#suite = SUITES.find(({ id }) => id === suite);
    this.alpnProtocol = protocol ?? false;
    this.servername = servername ?? this.#settings.servername ?? false;
    try {
      if (chain.length > 0)
        this.#chain = new Chain(
          chain.map((raw) => Buffer.from(raw.buffer)),
          this.#context.roots,
        );
      // A damaged certificate must fail here, and not in the program's listener.
      this.getPeerCertificate();
    } catch {
      return void this.destroy(
        fault("CERT_REJECTED", "it or an issuer is malformed"),
      );
    }
    this.secureConnecting = false;
    this.emit("secure");
    this.#release();
  }

  #verify(): Fault | undefined {
    if (!this.#chain) return fault("UNABLE_TO_GET_ISSUER_CERT");
    try {
      return this.#chain.fault(
        this.#settings.isServer ? "client" : "server",
        this.#context.allowsPartialChain,
      );
    } catch {
      return fault("CERT_REJECTED", "an issuer is malformed");
    }
  }

  #end(): false {
    this.#hasEnded = true;
    if (this.secureConnecting) {
      const client =
        "Client network socket disconnected before secure TLS connection was established";
      this.destroy(
        Object.assign(
          new Error(this.#settings.isServer ? "socket hang up" : client),
          { code: "ECONNRESET" },
        ),
      );
    } else {
      this.push(null);
      this.read(0);
    }
    return false;
  }

  #whenSecure(done: Done, action: () => void): void {
    if (!this.secureConnecting) return void action();
    this.#waiting = (error) => (error ? done(error) : action());
    this._start();
  }

  #release(error?: Error): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    waiting?.(error);
  }

  #send(bytes: Buffer, done: Done): void {
    this._unrefTimer();
    this.#session?.send(bytes.subarray(0, PIECE_BYTES));
    this.transport.write(this.#session?.output() ?? "", (error) =>
      error || bytes.length <= PIECE_BYTES
        ? done(error)
        : this.#send(bytes.subarray(PIECE_BYTES), done),
    );
  }

  #flush(): void {
    const bytes = this.#session?.output();
    if (bytes && this.transport.writable) this.transport.write(bytes);
  }
}

const MISSING =
  "enableTrace exportKeyingMaterial getCertificate getEphemeralKeyInfo getFinished getPeerFinished getPeerX509Certificate " +
  "getSharedSigalgs getX509Certificate renegotiate setKeyCert setMaxSendFragment";
for (const name of MISSING.split(" "))
  Reflect.set(TLSSocket.prototype, name, refused(`\`TLSSocket.${name}\``));

export function refuseSelection({
  SNICallback,
}: Pick<Options, "SNICallback">): void {
  if (SNICallback)
    throw unsupported(
      "The TLS option `SNICallback`",
      "use one certificate for all names, or an Ingress",
    );
}

function bytesOf({
  chunk,
  encoding,
}: {
  chunk: string | Buffer;
  encoding: BufferEncoding;
}): Buffer {
  return typeof chunk === "string" ? Buffer.from(chunk, encoding) : chunk;
}

/** In the form of bytes, each name follows its length. */
function protocolsOf(given: Options["ALPNProtocols"]): Uint8Array[] {
  if (!ArrayBuffer.isView(given))
    return (given ?? []).map((name) => Buffer.from(name));
  const bytes = new Uint8Array(
    given.buffer,
    given.byteOffset,
    given.byteLength,
  );
  return bytes.length === 0
    ? []
    : [
        bytes.subarray(1, 1 + bytes[0]),
        ...protocolsOf(bytes.subarray(1 + bytes[0])),
      ];
}

function protocolError(message: string): Error {
  if (!message.includes("InvalidContentType"))
    return Object.assign(new Error(`TLS failed: ${message}`), {
      code: "EPROTO",
    });
  return Object.assign(
    new Error("wrong version number: the peer does not use TLS"),
    { code: "ERR_SSL_WRONG_VERSION_NUMBER" },
  );
}
