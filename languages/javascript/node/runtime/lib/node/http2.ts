// Upstream's `http2`, which throws. Programs use its constants for the statuses of HTTP/1.

import port from "ext:deno_node/internal/http2/constants.ts";
import { STATUS_CODES } from "node:http";
import http2 from "__wasm_rquickjs_builtin/upstream/http2";

export * from "__wasm_rquickjs_builtin/upstream/http2";

Object.assign(http2.constants, port, { HTTP_STATUS_TEAPOT: 418 });
for (const [code, text = ""] of Object.entries(STATUS_CODES)) {
  const name = text.toUpperCase().replace(/[ -]/g, "_");
  http2.constants[`HTTP_STATUS_${name}`] = Number(code);
}

export default http2;
