// Replaces the package `@hono/node-server`. The node listens on the container's port, so `port` has no effect.

import { listen } from "../runtime/server.js";

type Options = { fetch(request: Request, env: object): unknown; port?: number };
type Context = { req: { header(name: string): string | undefined } };

export function serve(
  options: Options,
  onListening?: (address: object) => void,
): object {
  listen(options);
  const address = {
    address: "0.0.0.0",
    family: "IPv4",
    port: options.port ?? 3000,
  };
  const server = {
    address: () => address,
    close: (done?: () => void) => done?.(),
    on: () => server,
  };
  if (onListening) Promise.resolve(address).then(onListening);
  return server;
}

export function getConnInfo({ req }: Context): object {
  const [, address, port] =
    /^\[?(.*?)\]?:(\d+)$/.exec(req.header("dhow-client-addr") ?? "") ?? [];
  return {
    remote: address
      ? {
          address,
          port: Number(port),
          addressType: address.includes(":") ? "IPv6" : "IPv4",
        }
      : {},
  };
}
