// Functions that did nothing, or made up a result. They now work or throw.

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow";

/** @type {[RegExp, string]} */
const IMPORT = [/^/, `import { unsupported } from '${ours}/unsupported';`];

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason: "A `Worker` never ran, and dropped its messages.",
    test: "refusals.dhow.js",
    file: `${builtin}/worker_threads.js`,
    replace: [
      IMPORT,
      [
        "constructor(filename, options) {",
        "$& throw unsupported('A worker thread', filename + ' cannot start; do its work in the main thread (for pino, leave out `transport`)');",
      ],
    ],
  },
  {
    reason:
      "`cluster` is an `EventEmitter`, and says what to do instead of forking.",
    test: "refusals.dhow.js",
    file: `${builtin}/cluster.js`,
    replace: [
      IMPORT,
      [
        /new Error\(NOT_SUPPORTED_ERROR\)/g,
        "unsupported('A cluster of processes', 'start the server directly, and raise the replicas of its Deployment')",
      ],
      [
        /export default (\{[^}]*\})/,
        "import EventEmitter from 'node:events'; export default Object.assign(new EventEmitter(), $1)",
      ],
    ],
  },
  {
    reason:
      "`os` made up the host's name, memory, load and user, and had no interfaces.",
    test: "refusals.dhow.js",
    file: `${builtin}/os.js`,
    replace: [
      IMPORT,
      [
        /export function setPriority\(.*?\{/,
        "$& throw unsupported('os.setPriority');",
      ],
      [
        /export function (freemem|totalmem)\(.*?\{/g,
        "$& return own('process/memory').$1();",
      ],
      [
        "return hostname_native()",
        "return process.env.HOSTNAME ?? hostname_native()",
      ],
      // winston reads the load while it reports an uncaught error, which another error would hide.
      ["[0, 0, 0]", "[NaN, NaN, NaN]"],
      [/\b(speed|user|nice|sys|idle|irq): 0/g, "$1: NaN"],
      [/id: -1/g, "id: 0"],
      [/"unknown"/g, '"root"'],
      [/shell: .*/g, "shell: null,"],
      [/return (arch|platform)_native\(\)/g, "return process.$1"],
      [
        /export function networkInterfaces.*?\{/,
        `import { own } from '${ours}/builtin'; $& return own('interfaces').networkInterfaces();`,
      ],
    ],
  },
  {
    reason:
      "`dns` ignored the servers that a program chose, and called a callback again if it threw.",
    test: "refusals.dhow.js",
    file: `${builtin}/dns.js`,
    replace: [
      IMPORT,
      [
        /(setServers|setLocalAddress)\(.*?\) \{/g,
        "$& throw unsupported('dns.$1');",
      ],
      // `net` needs this module while it loads.
      [
        /import \{ isIP,.*/,
        "const isIP = (text) => process.getBuiltinModule('node:net').isIP(text);",
      ],
      [/\bcb\(/g, "process.nextTick(cb, "],
      [
        /$/,
        "lookup[Symbol.for('nodejs.util.promisify.custom')] = promises.lookup;",
      ],
    ],
  },
  {
    reason: "The statistics of the heap were zeros.",
    test: "modules.js",
    file: `${builtin}/v8.js`,
    replace: [
      IMPORT,
      [
        /export function getHeapStatistics.*/,
        `$& const { rss, heapTotal, heapUsed, external } = process.memoryUsage();
        return { total_heap_size: heapTotal, total_physical_size: rss, used_heap_size: heapUsed, heap_size_limit: heapSizeLimit(), external_memory: external };`,
      ],
      [
        /export function getHeapCodeStatistics.*/,
        "$& throw unsupported('v8.getHeapCodeStatistics');",
      ],
    ],
  },
  {
    reason: "The inspector seemed to open.",
    test: "refusals.dhow.js",
    file: `${builtin}/inspector.js`,
    replace: [
      IMPORT,
      [
        /function (open|waitForDebugger)\(.*?\{/g,
        "$& throw unsupported('inspector.$1');",
      ],
    ],
  },
  {
    reason:
      "`perf_hooks` measured from the first mark of a name instead of the last, never called an observer, and could not measure the event loop.",
    test: "modules.js",
    file: `${builtin}/perf_hooks.js`,
    replace: [
      [
        /^function monitorEventLoopDelay[^}]*\}/m,
        `import { eventLoopUtilization, monitorEventLoopDelay, notify, PerformanceObserver } from '${ours}/performance';`,
      ],
      [/^class PerformanceObserver.*?^\}/ms, ""],
      [/_(marks|measures)\.push\(entry\);/g, "$& notify(entry);"],
      ["_marks.find(", "_marks.findLast("],
      [/^ +nodeTiming,/m, "eventLoopUtilization, markResourceTiming() {},"],
    ],
  },
  {
    reason:
      "The constants of `http2` were undefined, and programs use them for the statuses of HTTP/1.",
    test: "modules.js",
    file: `${builtin}/http2.js`,
    replace: [
      [
        "export const constants = {};",
        `import port from "ext:deno_node/internal/http2/constants.ts"; import http from "node:http";
      export const constants = { ...port, HTTP_STATUS_TEAPOT: 418 };
      for (const [code, text] of Object.entries(http.STATUS_CODES)) constants["HTTP_STATUS_" + text.toUpperCase().replace(/[ -]/g, "_")] = +code;`,
      ],
    ],
  },
  {
    reason:
      "An ES module could not even load if it imported one of the missing functions of `util`, which also recognized no key.",
    test: "modules.js",
    file: `${builtin}/util.js`,
    replace: [
      [
        /^export default \{/m,
        `import { own } from '${ours}/builtin'; import { refused } from '${ours}/unsupported';
      export const debug = debuglog, MIMEType = refused('util.MIMEType'), getSystemErrorMap = refused('util.getSystemErrorMap');
      export const getSystemErrorName = (errno) => own('deno/errno').getSystemErrorName(errno);
      $& debug, getSystemErrorName,`,
      ],
      [
        /^/,
        `import { isCryptoKey, isKeyObject } from '${ours}/crypto/brands';`,
      ],
      [/(is(?:CryptoKey|KeyObject)): function .*\}/g, "$1"],
      [/= _isKeyObjectLike\(/g, "= isKeyObject("],
    ],
  },
  {
    reason:
      "`dgram` could not send, and hid the errors of `bind`. A socket that only sends must not keep a program running.",
    test: "modules.js",
    file: `${builtin}/dgram.js`,
    replace: [
      [
        "new Uint8Array(data.buffer, data.byteOffset, data.byteLength)",
        "[...data]",
      ],
      [
        /callback = address;\s+address = port;\s+port = offset;/,
        "[port, address, callback] = [offset, length, port];",
      ],
      [
        /length = undefined;\s+\}/,
        "$& if (typeof port === 'function') [port, callback] = [undefined, port];",
      ],
      [
        /(?<=this\._queue = null;\s+if \()this\.listenerCount\('error'\) > 0/,
        "this._handle",
      ],
      [
        "function _startReceiving() {",
        `$& if (this.listenerCount('message') === 0)
        return void this.once('newListener', () => nextTick(() => this._handle && this._startReceiving()));`,
      ],
    ],
  },
];
