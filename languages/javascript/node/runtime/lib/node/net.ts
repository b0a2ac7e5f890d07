// Node's own `net`, over `net/tcp.ts`.

import port from "ext:deno_node/net.ts";
import { refused } from "../unsupported.js";

port.Socket.prototype.resetAndDestroy = refused(
  "`socket.resetAndDestroy`",
  "call `destroy`",
);

export const {
  BlockList,
  Server,
  Socket,
  SocketAddress,
  Stream,
  _normalizeArgs,
  connect,
  createConnection,
  createServer,
  getDefaultAutoSelectFamily,
  getDefaultAutoSelectFamilyAttemptTimeout,
  isIP,
  isIPv4,
  isIPv6,
  setDefaultAutoSelectFamily,
  setDefaultAutoSelectFamilyAttemptTimeout,
} = port;
export default port.default;
