// Upstream's `url`, with Node's own legacy parser.

import port from "ext:deno_node/url.ts";
import upstream from "__wasm_rquickjs_builtin/url";

port.Url.prototype.parse = port.Url.prototype.urlParse;

export const {
  URL,
  URLSearchParams,
  domainToASCII,
  domainToUnicode,
  fileURLToPath,
  pathToFileURL,
  urlToHttpOptions,
} = upstream;
export const { Url, format, parse, resolve, resolveObject } = port;
export default { ...upstream, Url, format, parse, resolve, resolveObject };
