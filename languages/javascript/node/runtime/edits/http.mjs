// Edits of `net` and `http`. Most undo a difference between Deno's port and Node.js.

import { hooks } from "../make/edit.mjs";

const port = "deno_node/polyfills";
const server = `${port}/_http_server.js`;

/** @type {import("../make/edit.mjs").Edit[]} */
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
      hooks("http"),
      ["resetSocketTimeout(server, socket, state);", ""],
      ["entry && entry.req === req", "dhow.isOver(entry, req)"],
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
        "response = badRequestResponse;",
        "response = dhow.refusalOf(e, badRequestResponse);",
      ],
    ],
  },
  {
    reason: "A body that the program did not read blocked its connection.",
    test: "http-input.js",
    file: `${port}/_http_common.js`,
    replace: [
      hooks("http"),
      ["stream._consuming = true;", "dhow.noteConsumer(stream);"],
    ],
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
      [/if \(!server\.listening\) \{\s+socket\.destroy\(\);\s+\} else /, ""],
      [
        /(?<=if \()keepAliveTimeout(?=\))/,
        "dhow.canTimeOut(socket, keepAliveTimeout)",
      ],
      [
        "keepAliveTimeout + 1000",
        "keepAliveTimeout + server.keepAliveTimeoutBuffer",
      ],
      [
        "this.highWaterMark = highWaterMark;",
        "$& dhow.storeOptions(this, options);",
      ],
      [
        "!socket._httpMessage && socket._httpMessageDetached",
        "dhow.isIdle(socket, connections._active.get(socket))",
      ],
    ],
  },
  {
    reason:
      "A response follows Node's rules for its status and for `Expect`, and closes once. Its socket refuses an encoding.",
    test: "http.js",
    file: server,
    replace: [
      [/^ {2}ERR_HTTP_HEADERS_SENT,/m, "$& ERR_HTTP_INVALID_STATUS_CODE,"],
      ["statusCode |= 0;", "const given = statusCode; $&"],
      [
        /ERR_INVALID_ARG_TYPE\(\s*"statusCode"[^)]*/,
        "ERR_HTTP_INVALID_STATUS_CODE(given",
      ],
      [
        "statusCode === 204 || statusCode === 304",
        "dhow.forbidsBody(statusCode)",
      ],
      ["this._storeHeader(statusLine", "dhow.closeUnlessContinued(this); $&"],
      [
        "ServerResponse.prototype.writeHead =",
        "ServerResponse.prototype.writeHeader = $&",
      ],
      ["function emitCloseNT(self) {", "$& return dhow.emitClose(self);"],
      [
        'socket.on("drain", state.onDrain);',
        "$& socket.setEncoding = dhow.refuseEncoding;",
      ],
    ],
  },
  {
    reason:
      "An outgoing message lacked `closed`, `errored`, `uniqueHeaders` and numbers in `appendHeader`. It encoded `Content-Disposition` twice.",
    test: "http.js",
    file: `${port}/_http_outgoing.ts`,
    replace: [
      hooks("http"),
      ["writableFinished: {", "...dhow.OUTGOING_STATE, $&"],
      ["this.destroyed = true;", "$& this._errored = error;"],
      [
        /(?<=if \()isCookieField\(field\)/,
        "dhow.isJoined(field, value, this[kUniqueHeaders])",
      ],
      [
        /value: function _storeHeaderEntry\([^{]*\{/,
        "$& value = dhow.headerValue(this, field, value);",
      ],
      [/StringPrototypeToString\(/g, "("],
      [/^ {2}ERR_STREAM_CANNOT_PIPE,/m, "$& ERR_STREAM_ALREADY_FINISHED,"],
      ['Error("end already called")', 'ERR_STREAM_ALREADY_FINISHED("end")'],
    ],
  },
  {
    reason: "`writeEarlyHints` sent malformed links.",
    test: "http.js",
    file: `${port}/internal/validators.mjs`,
    replace: [
      hooks("http"),
      ["RegExpPrototypeTest(linkValueRegExp, ", "dhow.isLink("],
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
      hooks("net"),
      [
        /(prototype\.(?:pause|resume) = [^{]*\{\s*if \()!this\.connecting/g,
        "$1dhow.controlsReads(this, this[kBuffer])",
      ],
      [
        "this.noDelay = Boolean(options?.noDelay);",
        "$& dhow.storeOptions(this, options);",
      ],
      [
        "pauseOnCreate: this.pauseOnConnect,",
        "$& highWaterMark: this.highWaterMark,",
      ],
      ["socket._server = this;", "$& dhow.applyKeepAlive(this, socket);"],
      [
        "self.maxConnections && self._connections >= self.maxConnections",
        "dhow.drops(self, clientHandle)",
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
      hooks("net"),
      [
        "this.port = options.port || 0;",
        "$& dhow.checkAddress(this, isIP(this.address));",
      ],
      [
        /(?<=options\.address \|\| )'127\.0\.0\.1'/,
        "dhow.defaultAddress(options.family)",
      ],
      [/import Duplex[\s\S]*net_native';/, ""],
      [/\/\/ --- Socket \([\s\S]*(?=\/\/ --- BlockList)/, ""],
      [/\/\/ --- Factory[\s\S]*/, "export { BlockList, SocketAddress };"],
    ],
  },
];
