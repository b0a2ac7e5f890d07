// `URL` and the module `url`.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason:
      "The properties of `URL` follow the standard, as the crate `url` offers them. An invalid URL is a `TypeError` with a code.",
    test: "modules.js",
    file: `${builtin}/url.rs`,
    replace: [
      [
        /pub fn get_(hash|search)\(.*/g,
        "$& return url::quirks::$1(&self.url).into();",
      ],
      [
        /pub fn (set_(?:host|hostname|port))\([^{]*\{/g,
        "$& let _ = url::quirks::$1(&mut self.url, &value.0); return Ok(());",
      ],
      [
        /pub fn (set_(?:pathname|protocol))\(.*/g,
        "$& let _ = url::quirks::$1(&mut self.url, &value.0); return;",
      ],
      [
        /(match super::parse_url\(url)(, base\) \{\s+Ok.*\s+Err\(err\) => Err\()ctx\.throw\([\s\S]*?\.into\(\),\s+\)/,
        "$1.clone()$2crate::hooks::invalid_url(&ctx, url)",
      ],
    ],
  },
  {
    reason:
      "`URLSearchParams` threw for bytes that are not UTF-8, sent null characters, and parsed the query again for each item.",
    test: "modules.js",
    file: `${builtin}/url.js`,
    replace: [
      hooks("url"),
      [
        "return decodeURIComponent(match);",
        "return dhow.decode(...arguments);",
      ],
      ["|%20|%00/g", "|%20/g"],
      [
        /(?<=!value\[__URLSearchParamsUpdating__\]\) \{\s+value\[__URLSearchParams__\] = )parseToPairs\(/,
        "dhow.pairsOf(value, value[__URLSearchParams__], parseToPairs, ",
      ],
      ["const query = params.toString();", "$& dhow.forgetQuery(params);"],
      [
        /$/,
        "Object.defineProperty(URLSearchParams, 'name', { value: 'URLSearchParams' });",
      ],
      ["const string = String(value);", "return String(value).toWellFormed();"],
    ],
  },
  {
    reason:
      "The legacy parser must find the same host as that of Node.js 22. This port is of an older one.",
    test: "modules.js",
    file: "deno_node/polyfills/url.ts",
    replace: [
      hooks("url"),
      ["domainToASCII: idnaToASCII", "domainToASCIILegacy: idnaToASCII"],
      [/const isValid = [^;]*/, "const isValid = code !== 0x3a"],
      ["isWs = code === CHAR_SPACE", "isWs = code <= CHAR_SPACE"],
      [
        /(?<=!slashesDenoteHost && )!hasHash/,
        "dhow.mayBePlainPath(rest, hasHash)",
      ],
      ["let hostEnd = -1;", "$& rest = dhow.withoutBreaksInHost(rest);"],
    ],
  },
  {
    reason:
      "`pathToFileURL` ignored the working directory, and a request's password stayed encoded. `URL.parse` and `canParse` took `undefined` for a base.",
    test: "modules.js",
    file: `${builtin}/url.js`,
    replace: [
      ["path = '/' + path;", "path = dhow.absolute(path);"],
      [
        /function urlToHttpOptions\(url\) \{\s+const options = \{/,
        "$& ...url,",
      ],
      [
        /options\.auth = url\.password[^;]*/,
        "options.auth = decodeURIComponent(url.username + ':' + url.password)",
      ],
      [
        /arguments\.length > 1(?=\) \{\s+return _origCanParse)/,
        "base !== undefined",
      ],
      [/$/, "URL.parse = dhow.parse;"],
    ],
  },
];
