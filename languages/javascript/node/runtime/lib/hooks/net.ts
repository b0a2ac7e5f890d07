// The functions that `edits` make `net` and `dns` call.

import type * as net from "node:net";
import { builtin } from "../builtin.js";

type Options = {
  highWaterMark?: number;
  keepAlive?: boolean;
  keepAliveInitialDelay?: number;
};
type Server = net.Server & Options & { _connections: number };

/** Only a socket with the option `onread` stops reading when it is paused. Others notice that their peer has closed. */
export function controlsReads(
  socket: net.Socket,
  onreadBuffer: unknown,
): boolean {
  return Boolean(onreadBuffer) && !socket.connecting;
}

export function storeOptions(server: Server, options?: Options): void {
  server.highWaterMark = options?.highWaterMark;
  server.keepAlive = options?.keepAlive;
  server.keepAliveInitialDelay = options?.keepAliveInitialDelay;
}

export function applyKeepAlive(server: Server, socket: net.Socket): void {
  if (server.keepAlive) socket.setKeepAlive(true, server.keepAliveInitialDelay);
}

/** Returns whether a server is too full for a connection, and then emits `drop`. */
export function drops(
  server: Server,
  handle: { addresses(): object },
): boolean {
  const isFull =
    server._connections >= (server.maxConnections ?? Number.POSITIVE_INFINITY);
  if (isFull) server.emit("drop", handle.addresses());
  return isFull;
}

export function defaultAddress(family?: string): string {
  return family === "ipv6" ? "::" : "127.0.0.1";
}

export function checkAddress(
  { family }: net.SocketAddress,
  version: number,
): void {
  if (family.toLowerCase() !== `ipv${version}`)
    throw Object.assign(new Error("Invalid socket address"), {
      code: "ERR_INVALID_ADDRESS",
    });
}

/** `dns` cannot import it, because `net` needs `dns` while it loads. */
export function isIP(text: string): number {
  return builtin<typeof net>("node:net").isIP(text);
}
