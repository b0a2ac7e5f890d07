// Exports an application with a `fetch` method as `wasi:http/incoming-handler`.

import { getEnvironment } from "wasi:cli/environment@0.2.10";
import {
  type IncomingRequest,
  OutgoingResponse,
  ResponseOutparam,
} from "wasi:http/types@0.2.10";
import { lengthOf, readerOf } from "./body.js";
import {
  authorityOf,
  methodOf,
  pathOf,
  schemeOf,
  sendShort,
} from "./direct.js";
import { beginRequest, endRequest, remainingWork, report } from "./loop.js";
import { Request, Response } from "./messages.js";
import { flatten, Received, Sender, toFields } from "./wire.js";

/** The application declares the types of its variables and its context. */
export type Application = {
  fetch(request: globalThis.Request, env: never, context: never): unknown;
  router?: { match?(method: string, path: string): unknown };
};

let variables: Record<string, string> | undefined;

export function serve(app: Application): {
  handle(incoming: IncomingRequest, out: object): Promise<void>;
} {
  // Hono compiles its routes at the first match. Here that happens during the build, and not in every instance.
  app.router?.match?.("GET", "/");
  return {
    async handle(incoming, out) {
      beginRequest();
      const received = new Received(incoming);
      const tasks: Promise<unknown>[] = [];
      const context = {
        waitUntil: (task: unknown) =>
          tasks.push(Promise.resolve(task).catch(report)),
      };
      let departure: AbortController | undefined;
      const request = toRequest(incoming, received, () => {
        departure ??= new AbortController();
        return departure.signal;
      });
      let sending: Promise<boolean> | undefined;
      try {
        const answer = request
          ? app.fetch(
              request as never,
              { ...environment() } as never,
              context as never,
            )
          : new Response("Bad Request\n", { status: 400 });
        sending = respond(
          out,
          answer instanceof Response ? answer : await answer,
        );
      } catch (error) {
        report(error);
        sending = respond(
          out,
          new Response("Internal Server Error\n", { status: 500 }),
        );
      }
      if (sending && !(await sending.catch(report))) departure?.abort();
      while (tasks.length > 0) await tasks.pop();
      const remaining = remainingWork();
      if (remaining) await remaining;
      received.close();
      endRequest();
    },
  };
}

/** Returns a promise if the body takes time. Its value is false if the client has left. */
function respond(out: object, response: unknown): Promise<boolean> | undefined {
  if (!(response instanceof Response) || response.status === 0)
    throw new TypeError("the handler did not return a Response");
  const content = response._take();
  const fields = flatten(
    response.headers,
    content ? lengthOf(content) : undefined,
  );
  if (
    content instanceof Uint8Array &&
    sendShort(out, response.status, fields, content)
  )
    return;
  const outgoing = new OutgoingResponse(toFields(fields));
  outgoing.setStatusCode(response.status);
  const sender = content && new Sender(outgoing.body(), readerOf(content));
  ResponseOutparam.set(out, { tag: "ok", val: outgoing });
  return sender?.send();
}

/** Returns `undefined` if the request has no valid URL. */
function toRequest(
  incoming: IncomingRequest,
  received: Received,
  signal: () => AbortSignal,
): Request | undefined {
  const host = authorityOf(incoming) ?? "localhost";
  const path = pathOf(incoming) ?? "/";
  // Otherwise the host could change the path that the application sees.
  if (path[0] !== "/" || /[/\\?#@]/.test(host)) return;
  let request: Request;
  try {
    request = new Request(`${schemeOf(incoming)}://${host}${path}`);
  } catch {
    return;
  }
  request.method = methodOf(incoming);
  if (request.method !== "GET" && request.method !== "HEAD")
    request._content = received;
  request._signal = signal;
  request._headers = () => {
    const headers = received.headers();
    headers._fields.set("host", [host]);
    return headers;
  };
  return request;
}

/** Returns the container's environment variables. */
export function environment(): Record<string, string> {
  if (variables) return variables;
  variables = Object.fromEntries(getEnvironment());
  if (variables.TZ && !variables.TZ.endsWith("UTC"))
    console.warn(
      `TZ=${variables.TZ} has no effect: the local time of JavaScript is UTC`,
    );
  return variables;
}
