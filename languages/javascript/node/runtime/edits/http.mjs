// Edits of `net` and `http`. Most undo a difference between Deno's port and Node.js.

const port = "deno_node/polyfills";
const server = `${port}/_http_server.js`;

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "A connection kept using its parser after an error had freed it for another connection.",
    test: "http-input.js",
    file: server,
    replace: [
      [/if \(this\.parser\) \{\s*this\.parser\.finish[^}]*\}/, ""],
      ['this.on("error", noop)', 'this.off("error", noop).on("error", noop)'],
    ],
  },
  {
    reason:
      "A client could evade the timeouts with an empty line, or with a slow body after an early answer.",
    test: "http-input.js",
    file: server,
    replace: [
      ["resetSocketTimeout(server, socket, state);", ""],
      ["entry && entry.req === req", "$& && req.complete"],
      [
        "onRequestTimeout(socket);",
        "this[kConnectionsKey].popActive(socket); $&",
      ],
      ['new Error("ERR_HTTP_REQUEST_TIMEOUT")', 'new Error("Request timeout")'],
    ],
  },
  {
    reason: "Oversized chunk extensions get status 413.",
    test: "http-input.js",
    file: server,
    replace: [
      [
        'case "HPE_HEADER_OVERFLOW":',
        'case "HPE_CHUNK_EXTENSIONS_OVERFLOW": response = badRequestResponse.replace(/400.*/, "413 Payload Too Large"); break; $&',
      ],
    ],
  },
  {
    reason: "A body that the program did not read blocked its connection.",
    test: "http-input.js",
    file: `${port}/_http_common.js`,
    replace: [["stream._consuming = true;", ""]],
  },
  {
    reason:
      "A client that had only finished sending lost the rest of its answer.",
    test: "http.js",
    file: server,
    replace: [[/(?<=!server\.httpAllowHalfOpen\) \{\s*)abortIncoming.*/, ""]],
  },
  {
    reason:
      "The bytes after the head of an upgrade belong to the new protocol.",
    test: "http.js",
    file: server,
    replace: [["if (req.upgrade) return 0;", "return 2;"]],
  },
  {
    reason:
      "A connection stayed paused after the answers to its pipelined requests were sent.",
    test: "http.js",
    file: server,
    replace: [[/(?<=state\.outgoingData \+= delta;)[^}]*\}/, ""]],
  },
  {
    reason:
      "Only idle connections are closed, and their timers are ordinary ones.",
    test: "http.js",
    file: server,
    replace: [
      ["state, !req.upgrade)", "state, false)"],
      ["if (!server.listening)", "if (false)"],
      ["if (keepAliveTimeout)", "if (keepAliveTimeout && socket.setTimeout)"],
      [
        "keepAliveTimeout + 1000",
        "keepAliveTimeout + server.keepAliveTimeoutBuffer",
      ],
      [
        "this.highWaterMark = highWaterMark;",
        "$& this.keepAliveTimeoutBuffer = options.keepAliveTimeoutBuffer ?? 1000;",
      ],
      [
        "if (!socket._httpMessage && socket._httpMessageDetached)",
        "const active = connections._active.get(socket); if ((!active || active.req?.complete) && socket._httpMessage?.finished !== false)",
      ],
    ],
  },
  {
    reason:
      "A response follows Node's rules for its status and for `Expect`, and closes once.",
    test: "http.js",
    file: server,
    replace: [
      [/^ {2}ERR_HTTP_HEADERS_SENT,/m, "$& ERR_HTTP_INVALID_STATUS_CODE,"],
      ["statusCode |= 0;", "const given = statusCode; $&"],
      [
        /ERR_INVALID_ARG_TYPE\(\s*"statusCode"[^)]*/,
        "ERR_HTTP_INVALID_STATUS_CODE(given",
      ],
      ["statusCode === 204", "statusCode < 200 || $&"],
      [
        "this._storeHeader(statusLine",
        "if (this._expect_continue && !this._sent100) this.shouldKeepAlive = false; $&",
      ],
      [
        "ServerResponse.prototype.writeHead =",
        "ServerResponse.prototype.writeHeader = $&",
      ],
      ["function emitCloseNT(self) {", "$& if (self._closed) return;"],
    ],
  },
  {
    reason:
      "An outgoing message lacked `closed`, `errored`, `uniqueHeaders` and numbers in `appendHeader`.",
    test: "http.js",
    file: `${port}/_http_outgoing.ts`,
    replace: [
      [
        "writableFinished: {",
        "closed: { get() { return this._closed; } }, errored: { get() { return this._errored ?? null; } }, $&",
      ],
      ["this.destroyed = true;", "$& this._errored = error;"],
      [
        "if (isCookieField(field)",
        "$& && value.length > 1 || this[kUniqueHeaders]?.has(field.toLowerCase())",
      ],
      [/StringPrototypeToString\(/g, "("],
      [/^ {2}ERR_STREAM_CANNOT_PIPE,/m, "$& ERR_STREAM_ALREADY_FINISHED,"],
      ['Error("end already called")', 'ERR_STREAM_ALREADY_FINISHED("end")'],
    ],
  },
  {
    reason:
      "The client repeated a request, even a POST, when a reused connection closed.",
    test: "http.js",
    file: `${port}/_http_client.js`,
    replace: [["function canRetryRequest(req) {", "$& return false;"]],
  },
  {
    reason:
      "A paused socket notices that its peer has closed. A server honors all of its options, and closes in a tick.",
    test: "net.js",
    file: `${port}/net.ts`,
    replace: [
      [
        /(prototype\.(?:pause|resume) = [^{]*\{\s*if \()/g,
        "$1 this[kBuffer] &&",
      ],
      [
        "this.noDelay = Boolean(options?.noDelay);",
        '$& for (const key of ["keepAlive", "keepAliveInitialDelay", "highWaterMark"]) this[key] = options?.[key];',
      ],
      [
        "pauseOnCreate: this.pauseOnConnect,",
        "$& highWaterMark: this.highWaterMark,",
      ],
      [
        "socket._server = this;",
        "$& if (this.keepAlive) socket.setKeepAlive(true, this.keepAliveInitialDelay);",
      ],
      [
        /self\.maxConnections && (.*\{)/,
        'self.maxConnections != null && $1 self.emit("drop", clientHandle.addresses());',
      ],
      [
        /core\.createSystemTimer\([^}]*\}[^)]*\)/,
        "nextTick(_emitCloseNT, self)",
      ],
    ],
  },
  {
    reason:
      "Of upstream's `net`, only `BlockList` and `SocketAddress` are used. The latter took any text.",
    test: "net.js",
    file: "wasm-rquickjs/skeleton/src/builtin/net.js",
    replace: [
      [
        "this.port = options.port || 0;",
        "$& if ('ipv' + isIP(this.address) !== this.family.toLowerCase()) throw makeError('ERR_INVALID_ADDRESS', 'Invalid socket address');",
      ],
      ["options.address || ", "$& options.family === 'ipv6' && '::' || "],
      [/^import Duplex[\s\S]*net_native';/, ""],
      [/\/\/ --- Socket \([\s\S]*(?=\/\/ --- BlockList)/, ""],
      [/\/\/ --- Factory[\s\S]*/, "export { BlockList, SocketAddress };"],
    ],
  },
];
