// Node's own `http`, over `net/parser.ts`.

import port from "ext:deno_node/http.ts";
import { maxHeaderSize } from "../net/parser.js";

export const {
  Agent,
  ClientRequest,
  IncomingMessage,
  METHODS,
  OutgoingMessage,
  STATUS_CODES,
  Server,
  ServerResponse,
  _connectionListener,
  createServer,
  get,
  globalAgent,
  request,
  setMaxIdleHTTPParsers,
  validateHeaderName,
  validateHeaderValue,
} = port;
export { maxHeaderSize };
export default Object.assign(port, { maxHeaderSize });
