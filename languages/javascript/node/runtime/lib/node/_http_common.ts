// A part of `http` that some libraries load directly.

export { default, HTTPParser, methods } from "ext:deno_node/_http_common.js";
