// Node's own `https`, over `tls`.

import port from "ext:deno_node/https.ts";

export const { Agent, Server, createServer, get, globalAgent, request } = port;
export default port;
