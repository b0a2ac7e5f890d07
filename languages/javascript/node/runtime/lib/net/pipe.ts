// Refuses Unix domain sockets and inherited descriptors, which WASI lacks.

import type { Socket } from "node:net";
import { setImmediate } from "node:timers";
import { ownerSymbol } from "../deno/inactive.js";
import { refused, unsupported } from "../unsupported.js";

export const constants = {};
export const guessHandleType = refused("A socket from a file descriptor");
export class PipeConnectWrap {}

export class Pipe {
  declare [ownerSymbol]: Socket;

  bind(path: string): never {
    throw refusal(path);
  }

  connect(_request: PipeConnectWrap, path: string): void {
    setImmediate((error) => this[ownerSymbol].destroy(error), refusal(path));
  }

  close(callback: () => void): void {
    setImmediate(callback);
  }
}

function refusal(path: string): Error {
  return unsupported(`The Unix domain socket \`${path}\``, "use a TCP port");
}
