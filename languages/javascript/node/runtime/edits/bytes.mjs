// The modules `buffer` and `zlib`.

const builtin = "wasm-rquickjs/skeleton/src/builtin";
const ours = "__wasm_rquickjs_builtin/dhow";

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason:
      "`Buffer` converted and searched byte by byte, with up to 16 bytes of memory for each. It lacked the methods that parsers of uploads use.",
    test: "modules.js",
    file: `${builtin}/buffer.js`,
    replace: [
      [
        /^import \* as base64 .*/m,
        `import * as native from "${ours}/native/bytes"; const base64 = { fromByteArray: (bytes) => bytes.toBase64() }`,
      ],
      [
        /^import \* as ieee754 .*/m,
        "const view = (it) => new DataView(it.buffer, it.byteOffset, it.byteLength)",
      ],
      [
        /ieee754\.read\(this, (offset, \w+), \d+, (\d)/g,
        "view(this)[$2 > 4 ? 'getFloat64' : 'getFloat32']($1",
      ],
      [
        /ieee754\.write\(buf, value, offset, (\w+), \d+, (\d)/g,
        "view(buf)[$2 > 4 ? 'setFloat64' : 'setFloat32'](offset, value, $1",
      ],
      [/^function asciiToBytes.*/m, "$& return native.from_latin1(str);"],
      [/^function base64ToBytes.*/m, "$& return native.from_base64(str);"],
      [
        /^function utf16leToBytes.*/m,
        "$& return native.from_utf16(str).subarray(0, units & ~1);",
      ],
      [
        "utf16leToBytes(string, buf.length - offset)",
        "utf16leToBytes(string, length)",
      ],
      [
        /^function hexWrite.*/m,
        "$& return blitBuffer(native.from_hex(string), buf, offset, length);",
      ],
      [
        /^function blitBuffer.*/m,
        `$& length = Math.min(length, src.length, dst.length - offset);
        dst.set(length < src.length ? src.subarray(0, length) : src, offset); return length;`,
      ],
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
      [
        "function read (buf, i) {",
        "if (dir && indexSize === 1) return native.find(arr, val, Math.trunc(byteOffset)) ?? -1; $&",
      ],
      [/(?<=encoding = byteOffset\s+byteOffset = )0/, "undefined"],
      [
        /let i\s+if \(typeof val === 'number'\) \{/,
        "$& return Uint8Array.prototype.fill.call(this, val, start, end);",
      ],
      [
        /$/,
        `;for (const name of ['ascii', 'base64', 'base64url', 'hex', 'latin1', 'ucs2', 'utf8'])
        Buffer.prototype[name + 'Slice'] = function (start, end) { return slowToString.call(this, name, start, end) }`,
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
