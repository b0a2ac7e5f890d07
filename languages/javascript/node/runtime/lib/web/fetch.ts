// Node's own `fetch` and `WebSocket`, with `node:http` in place of undici's client.

import type http from "node:http";
import { pipeline } from "node:stream";
import undici from "__wasm_rquickjs_builtin/undici";
import { builtin } from "../builtin.js";

type Outgoing = {
  origin: string;
  path: string;
  method: string;
  headers: Record<string, string>;
  body: AsyncIterable<Uint8Array> | null;
  upgrade?: string;
};

type Handler = {
  onConnect(abort: (reason: Error) => void): void;
  onHeaders(
    status: number | undefined,
    headers: Buffer[],
    resume: () => void,
    text?: string,
  ): void;
  onUpgrade(
    status: number | undefined,
    headers: Buffer[],
    socket: unknown,
  ): void;
  onData(chunk: Buffer): boolean | undefined;
  onComplete(): void;
  onError(error: unknown): void;
};

/** Node's limits for a connection's start, for a silent server, and for an unused connection. */
const [CONNECT_MS, SILENCE_MS, IDLE_MS] = [10_000, 300_000, 4_000];

const agents: Record<string, http.Agent> = {};

function dispatch(
  { origin, path, method, headers, body, upgrade }: Outgoing,
  handler: Handler,
): void {
  const name = origin.startsWith("https:") ? "node:https" : "node:http";
  const client = builtin<typeof http>(name);
  agents[name] ??= new client.Agent({ keepAlive: true, timeout: IDLE_MS });
  const request = client.request(origin, {
    agent: agents[name],
    path,
    method,
    timeout: CONNECT_MS,
    headers: upgrade ? { ...headers, connection: "upgrade", upgrade } : headers,
  });
  let isOver = false;
  function fail(error: unknown): void {
    if (isOver) return;
    isOver = true;
    request.destroy();
    handler.onError(error);
  }
  request.on("error", fail).setTimeout(SILENCE_MS, () => {
    const stage = request.socket?.connecting
      ? "Connect"
      : Reflect.get(request, "res")
        ? "Body"
        : "Headers";
    fail(
      Object.assign(new Error(`${stage} Timeout Error`), {
        code: `UND_ERR_${stage.toUpperCase()}_TIMEOUT`,
      }),
    );
  });
  request.on("response", (response) => {
    handler.onHeaders(
      response.statusCode,
      rawHeaders(response),
      () => response.resume(),
      response.statusMessage,
    );
    response
      .on("error", fail)
      .on(
        "data",
        (chunk) =>
          isOver || handler.onData(chunk) !== false || response.pause(),
      );
    response.on("end", () => {
      if (!isOver) handler.onComplete();
      isOver = true;
    });
  });
  if (upgrade)
    request.on("upgrade", (response, socket, rest) => {
      isOver = true;
      socket.setTimeout(0).unshift(rest);
      handler.onUpgrade(response.statusCode, rawHeaders(response), socket);
    });
  handler.onConnect(fail);
  if (!body) return void request.end();
  if (!request.hasHeader("content-length"))
    request.setHeader("transfer-encoding", "chunked");
  Object.assign(request, { strictContentLength: true });
  // A server may answer before it has read all.
  pipeline(
    body,
    request,
    (error) => error && !Reflect.get(request, "res") && fail(error),
  );
}

function rawHeaders(response: http.IncomingMessage): Buffer[] {
  return response.rawHeaders.map((it) => Buffer.from(it, "latin1"));
}

/** A proxy or mock that the program has set must not be skipped. The package undici sets a plain `Agent` when it loads. */
function getGlobalDispatcher(): object {
  const chosen = Reflect.get(
    globalThis,
    Symbol.for("undici.globalDispatcher.1"),
  );
  return chosen && chosen.constructor.name !== "Agent" ? chosen : { dispatch };
}

export const {
  fetch,
  FormData,
  Headers,
  MessageEvent,
  Request,
  Response,
  WebSocket,
} = undici((name: string) =>
  name.startsWith("node:") ? builtin(name) : { getGlobalDispatcher },
);
