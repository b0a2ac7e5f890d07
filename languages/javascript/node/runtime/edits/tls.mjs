// Edits for `tls` and `https`.

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason: "Only Deno's `http` has this second name for its server.",
    test: "tls.js",
    file: "deno_node/polyfills/https.ts",
    replace: [["ServerImpl: HttpServer", "Server: HttpServer"]],
  },
  {
    reason:
      "What a proxy sends after its answer must not pass for the server's data. `tls` itself adds the extra roots.",
    test: "tls.dhow.js",
    file: "deno_node/polyfills/https.ts",
    replace: [
      [
        "tlsSocket.unshift?.(remainder);",
        'return cb(new ERR_PROXY_TUNNEL("The proxy sent data before TLS"), void tlsSocket.destroy());',
      ],
      ["function getExtraCACertificates() {", "$& return undefined;"],
    ],
  },
];
