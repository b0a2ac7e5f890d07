// Node's own `http`, over `net/parser.ts`.

import port from "ext:deno_node/http.ts";
import type { ServerResponse as Response } from "node:http";
import { maxHeaderSize } from "../net/parser.js";

const rejection = Symbol.for("nodejs.rejection");
const inherited = port.Server.prototype[rejection];

// With `captureRejections`, a failed listener fails only its request.
port.Server.prototype[rejection] = function (
  error: Error,
  event: string,
  first: unknown,
  response: Response,
): void {
  if (event !== "request") inherited.call(this, error, event, first);
  else if (response.headersSent) response.destroy();
  else {
    for (const name of response.getHeaderNames()) response.removeHeader(name);
    response.writeHead(500).end(STATUS_CODES[500]);
  }
};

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
