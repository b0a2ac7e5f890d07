// `URL` and the module `url`.

const builtin = "wasm-rquickjs/skeleton/src/builtin";

/** @type {import("../make/sources.mjs").Edit[]} */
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
        "match super::parse_url(url, base) {",
        `match super::parse_url(url.clone(), base) {
          Err(_) => {
            let error: rquickjs::Object = ctx.globals().get::<_, rquickjs::Function>("TypeError")?.call(("Invalid URL",))?;
            error.set("code", "ERR_INVALID_URL")?;
            error.set("input", url)?;
            Err(ctx.throw(error.into_value()))
          }`,
      ],
    ],
  },
  {
    reason:
      "`URLSearchParams` threw for bytes that are not UTF-8, sent null characters, and parsed the query again for each item.",
    test: "modules.js",
    file: `${builtin}/url.js`,
    replace: [
      [
        "return decodeURIComponent(match);",
        "return Buffer.from(match.replaceAll('%', ''), 'hex').toString();",
      ],
      ["|%20|%00/g", "|%20/g"],
      [
        "if (url && !value[__URLSearchParamsUpdating__]) {",
        `if (url && !value[__URLSearchParamsUpdating__] && value._search !== url.search) {
        Object.defineProperty(value, '_search', { value: url.search, configurable: true });`,
      ],
      ["const query = params.toString();", "$& delete params._search;"],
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
      ["domainToASCII: idnaToASCII", "domainToASCIILegacy: idnaToASCII"],
      [
        "public urlParse(",
        "parse(...args) { return this.urlParse(...args); } $&",
      ],
      [/const isValid = [^;]*/, "const isValid = code !== 0x3a"],
      ["isWs = code === CHAR_SPACE", "isWs = code <= CHAR_SPACE"],
      ["!slashesDenoteHost && !hasHash", "$& && !/^[^?]*@/.test(rest)"],
      [
        "let hostEnd = -1;",
        String.raw`$& rest = rest.replace(/^[^#/?]*/, (it) => it.replace(/[\t\n\r]/g, ""));`,
      ],
    ],
  },
  {
    reason:
      "`pathToFileURL` ignored the working directory, and a request's password stayed encoded. `URL.parse` and `canParse` took `undefined` for a base.",
    test: "modules.js",
    file: `${builtin}/url.js`,
    replace: [
      [
        "path = '/' + path;",
        "path = process.getBuiltinModule('node:path').resolve(path) + (path.endsWith('/') ? '/' : '');",
      ],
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
      [
        /$/,
        "URL.parse = (url, base) => (URL.canParse(url, base) ? new URL(url, base) : null);",
      ],
    ],
  },
];
