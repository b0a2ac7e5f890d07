// `fetch`, with redirects, abort signals and decompression.

import { handle } from "wasi:http/outgoing-handler@0.2.10";
import { type IncomingResponse, OutgoingRequest } from "wasi:http/types@0.2.10";
import { payloadOf } from "./bindings.js";
import { type Content, lengthOf, readerOf, streamOf } from "./body.js";
import { LenientDecompressionStream } from "./decompression.js";
import { cleanups, close, ready, requireRequest } from "./loop.js";
import {
  REDIRECTS,
  Request,
  type RequestOptions,
  Response,
  WITHOUT_BODY,
} from "./messages.js";
import { flatten, Received, Sender, toFields } from "./wire.js";

/** The limit of the Fetch standard. */
const REDIRECTS_MAX = 20;
const DEFAULT_HEADERS = [
  ["accept", "*/*"],
  ["user-agent", "dhow"],
];
const BODY_HEADERS = ["encoding", "language", "length", "location", "type"].map(
  (name) => `content-${name}`,
);

export async function fetch(
  input: Request | URL | string,
  init?: RequestOptions,
): Promise<Response> {
  requireRequest("`fetch`");
  const request = new Request(input, init);
  const { headers } = request;
  for (const [name, value] of DEFAULT_HEADERS)
    if (!headers.has(name)) headers.set(name, value);
  // A forwarded request may ask for an encoding that the engine lacks.
  if (/br|zstd|\*/i.test(headers.get("accept-encoding") ?? ""))
    headers.set("accept-encoding", "gzip");
  let url = new URL(request.url);
  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    url.hash = "";
    const incoming = await exchange(request, url);
    const status = incoming.status();
    const received = receive(incoming, request.signal);
    const response = Object.assign(new Response(), {
      status,
      headers: received.headers(),
      url: url.href,
      redirected: redirects > 0,
      type: "basic",
    });
    const location =
      REDIRECTS.includes(status) && request.redirect !== "manual"
        ? response.headers.get("location")
        : null;
    if (
      location !== null ||
      request.method === "HEAD" ||
      WITHOUT_BODY.includes(status)
    )
      await received.cancel();
    else response._content = decompress(received, response);
    if (location === null) return response;
    if (request.redirect === "error") throw failure(url, "unexpected redirect");
    if (
      status === 303
        ? request.method !== "HEAD"
        : status < 303 && request.method === "POST"
    ) {
      request.method = "GET";
      request._content = null;
      for (const name of BODY_HEADERS) headers.delete(name);
    }
    if (lengthOf(request._content) === undefined)
      throw failure(url, "a streamed body cannot follow a redirect");
    const next = new URL(
      location.replace(
        /[\x80-\xff]/g,
        (byte) => `%${byte.charCodeAt(0).toString(16).toUpperCase()}`,
      ),
      url,
    );
    if (next.origin !== url.origin)
      for (const name of ["authorization", "cookie"]) headers.delete(name);
    url = next;
  }
  throw failure(url, "too many redirects");
}

/** Sends one request, and waits for the head of its response. */
async function exchange(request: Request, url: URL): Promise<IncomingResponse> {
  const { signal, method, _content: content } = request;
  if (signal.aborted) throw signal.reason;
  if (url.protocol !== "http:" && url.protocol !== "https:")
    throw failure(url, `unsupported scheme ${url.protocol}`);
  if (url.username || url.password)
    throw failure(url, "the URL has credentials");
  if (!content) request.headers.delete("content-length");
  const hasLength = content || ["POST", "PUT", "PATCH"].includes(method);
  const outgoing = new OutgoingRequest(
    toFields(
      flatten(request.headers, hasLength ? lengthOf(content) : undefined),
    ),
  );
  outgoing.setMethod({ tag: "other", val: method });
  outgoing.setScheme({ tag: url.protocol === "https:" ? "HTTPS" : "HTTP" });
  outgoing.setAuthority(url.host);
  outgoing.setPathWithQuery(url.pathname + url.search);
  const sender = content && new Sender(outgoing.body(), readerOf(content));
  let future: ReturnType<typeof handle>;
  try {
    future = handle(outgoing);
  } catch (error) {
    sender?.abort();
    throw failure(url, payloadOf(error).tag);
  }
  let onAbort = (): void => {};
  try {
    await new Promise((resolve, reject) => {
      onAbort = () => reject(signal.reason);
      signal.addEventListener("abort", onAbort);
      ready(future).then(resolve);
      // A server may answer before it has read the body.
      if (sender) upload(sender, signal).catch(reject);
    });
    const { tag, val } = future.get().val;
    if (tag === "ok") return val;
    throw failure(url, typeof val.val === "string" ? val.val : val.tag);
  } catch (error) {
    sender?.abort();
    throw error;
  } finally {
    signal.removeEventListener("abort", onAbort);
    close(future);
  }
}

function upload(sender: Sender, signal: AbortSignal): Promise<boolean> {
  return sender.send().finally(guard(signal, () => sender.abort()));
}

function receive(incoming: IncomingResponse, signal: AbortSignal): Received {
  const received = new Received(incoming);
  received.onEnd = guard(signal, () =>
    received.close(signal.aborted ? signal.reason : undefined),
  );
  return received;
}

/** Returns a function that calls `release`. An abort and the end of the current request call it too. */
function guard(signal: AbortSignal, release: () => void): () => void {
  const end = (): void => {
    signal.removeEventListener("abort", end);
    cleanups.delete(end);
    release();
  };
  signal.addEventListener("abort", end);
  cleanups.add(end);
  return end;
}

/** Also removes the headers that describe the compressed bytes, so that a handler can return the response. */
function decompress(received: Received, { headers }: Response): Content {
  const encoding =
    headers.get("content-encoding")?.toLowerCase().replace("x-gzip", "gzip") ??
    "";
  if (
    headers.get("content-length") === "0" ||
    !/gzip|deflate|br|zstd/.test(encoding)
  )
    return received;
  if (encoding !== "gzip" && encoding !== "deflate")
    throw new TypeError(`fetch failed: unsupported encoding \`${encoding}\``);
  headers.delete("content-encoding");
  headers.delete("content-length");
  return (streamOf(received) as ReadableStream<BufferSource>).pipeThrough(
    // Like Node.js, it accepts an empty body and a missing trailer.
    new LenientDecompressionStream(encoding),
  );
}

function failure(url: URL, reason: string): TypeError {
  return new TypeError(`fetch failed: ${url.host}: ${reason}`);
}
