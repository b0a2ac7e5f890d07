// Functions that did nothing, or made up a result. They now work or throw.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow";

/** @type {import("../make/edit.mjs").Replacement} */
const IMPORT = [/^/, `import { unsupported } from '${ours}/unsupported';`];

/** @type {import("../make/edit.mjs").Edit[]} */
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
      [/import \{ isIP,.*/, `import { isIP } from '${ours}/hooks/net';`],
      [/\bcb\(/g, "process.nextTick(cb, "],
      [
        /$/,
        "lookup[Symbol.for('nodejs.util.promisify.custom')] = promises.lookup;",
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
        `import { eventLoopUtilization, markResourceTiming, monitorEventLoopDelay, notify, PerformanceObserver } from '${ours}/performance';`,
      ],
      [/^class PerformanceObserver.*?^\}/ms, ""],
      [/_(marks|measures)\.push\(entry\);/g, "$& notify(entry);"],
      ["_marks.find(", "_marks.findLast("],
      [/^ +nodeTiming,/m, "eventLoopUtilization, markResourceTiming,"],
    ],
  },
  {
    reason:
      "An ES module could not even load if it imported one of the missing functions of `util`, which also recognized no key.",
    test: "modules.js",
    file: `${builtin}/util.js`,
    replace: [
      hooks("util"),
      [
        /^export default \{/m,
        "export const { getSystemErrorMap, getSystemErrorName, MIMEType } = dhow; export const debug = debuglog; $& debug, getSystemErrorName,",
      ],
      [/$/, ";_deepObjEquiv = dhow.comparingKeys(_deepObjEquiv);"],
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
      hooks("dgram"),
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
        "$& [port, callback] = dhow.portAndCallback(port, callback);",
      ],
      [
        /(?<=this\._queue = null;\s+if \()this\.listenerCount\('error'\) > 0/,
        "this._handle",
      ],
      [/$/, ";dhow.receiveOnlyForListeners(Socket.prototype);"],
    ],
  },
];
