// `tls.Server`. It is a function, because `https.Server` and libraries call it on their own objects.

import net from "node:net";
import type { TlsOptions } from "node:tls";
import { refused } from "../unsupported.js";
import { SecureContext } from "./context.js";
import { type Options, refuseSelection, TLSSocket } from "./socket.js";

/** Node's default. */
const HANDSHAKE_TIMEOUT_MS = 120_000;

export type Listener = (...values: unknown[]) => void;
export type Server = net.Server & { _sharedCreds: SecureContext };

export function Server(
  this: unknown,
  given?: TlsOptions | Listener,
  listener?: Listener,
): Server {
  if (typeof given === "function") return Server.call(this, {}, given);
  const server: Server =
    this instanceof Server ? this : Object.create(Server.prototype);
  const options = {
    ...given,
    isServer: true,
    rejectUnauthorized: given?.rejectUnauthorized !== false,
  };
  refuseSelection(options);
  Reflect.apply(net.Server, server, [
    options,
    (socket: net.Socket) => accept(server, socket, options),
  ]);
  server._sharedCreds = new SecureContext(options);
  return listener ? server.on("secureConnection", listener) : server;
}

Object.setPrototypeOf(Server, net.Server);
Object.setPrototypeOf(Server.prototype, net.Server.prototype);
Object.assign(Server.prototype, {
  addContext: refused(
    "`tls.Server.addContext`",
    "use one certificate for all names, or an Ingress",
  ),
  setSecureContext(this: Server, options: TlsOptions): void {
    this._sharedCreds = new SecureContext(options);
  },
});

function accept(
  server: Server,
  transport: net.Socket,
  options: TlsOptions,
): void {
  const socket = Object.assign(
    new TLSSocket(transport, {
      ...options,
      secureContext: server._sharedCreds,
    } as Options),
    { server },
  );
  const timer = setTimeout(
    () =>
      socket.destroy(
        Object.assign(new Error("TLS handshake timeout"), {
          code: "ERR_TLS_HANDSHAKE_TIMEOUT",
        }),
      ),
    options.handshakeTimeout || HANDSHAKE_TIMEOUT_MS,
  );
  let isAccepted = false;
  socket.on(
    "error",
    (error) => isAccepted || server.emit("tlsClientError", error, socket),
  );
  socket.on("keylog", (line) => server.emit("keylog", line, socket));
  socket.on("close", () => clearTimeout(timer));
  socket.on("secure", () => {
    clearTimeout(timer);
    if (options.requestCert) {
      const error = socket.ssl.verifyError();
      socket.authorized = !error;
      socket.authorizationError = error?.code ?? null;
      if (error && options.rejectUnauthorized)
        return void socket.destroy(error);
    }
    isAccepted = true;
    if (options.pauseOnConnect) socket.pause();
    server.emit("secureConnection", socket);
  });
}
