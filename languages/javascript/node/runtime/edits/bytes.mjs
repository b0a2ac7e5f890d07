// The modules `buffer` and `zlib`.

import { hooks } from "../make/edit.mjs";

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason:
      "`Buffer` converted and searched byte by byte, with up to 16 bytes of memory for each. It lacked the methods that parsers of uploads use.",
    test: "modules.js",
    file: `${builtin}/buffer.js`,
    replace: [
      hooks("buffer"),
      [/"(base64-js|ieee754)"/g, `"${ours}/hooks/buffer"`],
      [/^/, `import * as native from "${ours}/native/bytes";`],
      [/^function asciiToBytes.*/m, "$& return native.from_latin1(str);"],
      [/^function base64ToBytes.*/m, "$& return native.from_base64(str);"],
      [/^function utf16leToBytes.*/m, "$& return dhow.fromUtf16(str, units);"],
      [
        "utf16leToBytes(string, buf.length - offset)",
        "utf16leToBytes(string, length)",
      ],
      [
        /^function hexWrite.*/m,
        "$& return dhow.blit(native.from_hex(string), buf, offset, length);",
      ],
      [/^function blitBuffer.*?^\}/ms, "const blitBuffer = dhow.blit;"],
      [
        /^function asciiSlice.*/m,
        "$& return native.to_latin1(buf.subarray(start, end), 0x7f);",
      ],
      [
        /^function latin1Slice.*/m,
        "$& return native.to_latin1(buf.subarray(start, end), 0xff);",
      ],
      [/^function hexSlice.*/m, "$& return buf.subarray(start, end).toHex();"],
      // Node.js does not warn for packages, and this flag is a global.
      ["!globalThis.__wasm_rquickjs_buffer_dep0005_warned", "false"],
      ["if (a === b) return 0", "return native.compare(a, b)"],
      [/(?<=encoding = byteOffset\s+byteOffset = )0/, "undefined"],
      [
        /let i\s+if \(typeof val === 'number'\) \{/,
        "$& return Uint8Array.prototype.fill.call(this, val, start, end);",
      ],
      [
        /$/,
        ";arrayIndexOf = dhow.searchingNatively(arrayIndexOf); dhow.addSlices(Buffer.prototype, slowToString);",
      ],
    ],
  },
  {
    reason:
      "`zlib` needs only the constants that are the same on every system.",
    test: "modules.js",
    file: "deno_node/polyfills/internal_binding/constants.ts",
    replace: [
      [
        /^const buildOs.*op_node_fs_constants\(\);/ms,
        "os = {}; const fs = {};",
      ],
    ],
  },
  {
    reason: "The classes of `zlib` work without `new`.",
    test: "modules.js",
    file: "deno_node/polyfills/zlib.js",
    replace: [[/deprecateInstantiation\((\w+), "DEP0184", /g, "new $1("]],
  },
];
