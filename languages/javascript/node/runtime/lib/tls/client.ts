// `tls.connect`, which verifies the server.

import type net from "node:net";
import { checkServerIdentity } from "./names.js";
import { type Options, TLSSocket } from "./socket.js";
import type { Fault } from "./trust.js";

let hasWarned = false;

/** Takes a port and a host, or a path, before the options and a listener. */
export function connect(...values: unknown[]): TLSSocket {
  const [first, second] = values;
  const options: Options = {
    rejectUnauthorized: verifiesByDefault(),
    ...(typeof first !== "object" && {
      [Number(first) >= 0 ? "port" : "path"]: first,
    }),
    ...(typeof second === "string" && { host: second }),
    ...(values.find((it) => it && typeof it === "object") as object),
    isServer: false,
  };
  const socket = new TLSSocket(options.socket, options);
  const listener = values.at(-1);
  if (typeof listener === "function")
    socket.once("secureConnect", listener as () => void);
  socket.on("secure", () => judge(socket, options));
  if (!options.socket && !socket.destroyed) {
    if (options.timeout) socket.setTimeout(options.timeout);
    socket.connect(options as net.SocketConnectOpts);
  }
  socket._start();
  return socket;
}

function judge(socket: TLSSocket, options: Options): void {
  const host =
    options.servername ||
    options.host ||
    (options.socket as { _host?: string })?._host ||
    "localhost";
  const check = options.checkServerIdentity ?? checkServerIdentity;
  let error: Fault | undefined;
  try {
    error =
      socket.ssl.verifyError() ??
      check(host, socket.getPeerCertificate(check !== checkServerIdentity));
  } catch (thrown) {
    return void socket.destroy(thrown as Error);
  }
  socket.authorized = !error;
  socket.authorizationError = error ? (error.code ?? error.message) : null;
  if (error && options.rejectUnauthorized !== false) socket.destroy(error);
  else socket.emit("secureConnect");
}

function verifiesByDefault(): boolean {
  if (process.env.NODE_TLS_REJECT_UNAUTHORIZED !== "0") return true;
  if (!hasWarned)
    process.emitWarning(
      "NODE_TLS_REJECT_UNAUTHORIZED=0 makes TLS insecure, because certificates are not verified.",
    );
  hasWarned = true;
  return false;
}
