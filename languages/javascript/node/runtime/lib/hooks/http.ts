// The functions that `edits/http.mjs` makes `http` call.

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";

/** The server's record of a connection on which a request has begun. */
type Active = { req?: IncomingMessage } | undefined;

type Outgoing = {
  _closed: boolean;
  _contentLength: number | null;
  _errored?: Error;
  _expect_continue: boolean;
  _sent100: boolean;
  destroyed: boolean;
  shouldKeepAlive: boolean;
  emit(event: string): void;
};

/** Node's default. */
const KEEP_ALIVE_BUFFER_MS = 1000;
/** A target, and parameters whose values may be quoted. */
const LINK = /^<[^>]*>(?:\s*;\s*[^;"\s]+(?:(?<==)"[^;"\s]*")?)*$/;

export const OUTGOING_STATE = {
  closed: {
    get(this: Outgoing): boolean {
      return this._closed;
    },
  },
  errored: {
    get(this: Outgoing): Error | null {
      return this._errored ?? null;
    },
  },
};

export function storeOptions(
  server: { keepAliveTimeoutBuffer: number },
  options: { keepAliveTimeoutBuffer?: number },
): void {
  server.keepAliveTimeoutBuffer =
    options.keepAliveTimeoutBuffer ?? KEEP_ALIVE_BUFFER_MS;
}

/** A request stays under its timeout until its body has arrived, even after the answer. */
export function isOver(active: Active, request: IncomingMessage): boolean {
  return active?.req === request && request.complete;
}

export function isIdle(
  socket: { _httpMessage?: { finished: boolean } },
  active: Active,
): boolean {
  const isReceiving = active && !active.req?.complete;
  return !isReceiving && socket._httpMessage?.finished !== false;
}

/** A server also takes streams that are no sockets. */
export function canTimeOut(
  socket: Partial<Socket>,
  timeoutMs: number,
): boolean {
  return timeoutMs > 0 && socket.setTimeout !== undefined;
}

export function refusalOf(
  error: { code?: string },
  badRequest: string,
): string {
  return error.code === "HPE_CHUNK_EXTENSIONS_OVERFLOW"
    ? badRequest.replace(/400.*/, "413 Payload Too Large")
    : badRequest;
}

/** The server discards a body that nobody consumes. A whole body can arrive before its listener's first `read`. */
export function noteConsumer(
  message: IncomingMessage & { _consuming: boolean },
): void {
  message._consuming ||= message.readableFlowing === true;
}

export function refuseEncoding(): never {
  const message =
    "Changing the socket encoding is not allowed per RFC7230 Section 3.";
  throw Object.assign(new Error(message), { code: "ERR_HTTP_SOCKET_ENCODING" });
}

export function forbidsBody(status: number): boolean {
  return status < 200 || status === 204 || status === 304;
}

/** A client that still waits for `100 Continue` may or may not send its body. */
export function closeUnlessContinued(response: Outgoing): void {
  if (response._expect_continue && !response._sent100)
    response.shouldKeepAlive = false;
}

export function emitClose(response: Outgoing): void {
  if (response._closed) return;
  response.destroyed = true;
  response._closed = true;
  response.emit("close");
}

/** Returns whether the values of a header share one line. */
export function isJoined(
  field: string,
  values: unknown[],
  unique?: Set<string>,
): boolean {
  const name = field.toLowerCase();
  return (name === "cookie" && values.length > 1) || unique?.has(name) === true;
}

/** With a known length, the head is encoded together with the body, so Node.js first decodes this header. */
export function headerValue(
  message: Outgoing,
  field: string,
  value: unknown,
): unknown {
  if (!message._contentLength || !/^content-disposition$/i.test(field))
    return value;
  const decode = (text: unknown): Buffer =>
    Buffer.from(text as string, "latin1");
  return Array.isArray(value) ? value.map(decode) : decode(value);
}

export function isLink(value: string): boolean {
  return LINK.test(value);
}
