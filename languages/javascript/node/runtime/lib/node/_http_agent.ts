// A part of `http` that some libraries load directly.

export { Agent, default, globalAgent } from "ext:deno_node/_http_agent.js";
