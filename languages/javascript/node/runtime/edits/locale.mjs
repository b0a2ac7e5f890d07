// Time zones and locales.

/** @type {import("../make/sources.mjs").Edit[]} */
export default [
  {
    reason: "WASI has no time zones, so `Date` asks `src/zones.rs`.",
    test: "modules.js",
    file: "rquickjs-sys/quickjs/quickjs.c",
    replace: [
      [
        "static int getTimezoneOffset(int64_t time) {",
        `int (*js_timezone_offset)(int64_t), (*js_timezone_offset_of_local)(int64_t);
        $& if (js_timezone_offset) return js_timezone_offset(time);`,
      ],
      [
        "getTimezoneOffset(ti)",
        "(js_timezone_offset_of_local ? js_timezone_offset_of_local(ti) : 0)",
      ],
    ],
  },
  {
    reason: "The engine reads impossible dates, so `Date` asks `src/dates.rs`.",
    test: "engine.js",
    file: "rquickjs-sys/quickjs/quickjs.c",
    replace: [
      [
        /^static JSValue js_Date_parse\([^;{]*\{/m,
        "JSValue (*js_parse_date)(JSContext *, JSValueConst); $& if (js_parse_date) return js_parse_date(ctx, argv[0]);",
      ],
    ],
  },
  {
    reason: "`TZ` selects the local time zone, also when the program sets it.",
    test: "modules.js",
    file: "wasm-rquickjs/skeleton/src/builtin/process.js",
    replace: [
      [
        /^/,
        "import { setLocalZone } from '__wasm_rquickjs_builtin/dhow/intl/zone';",
      ],
      [
        "target[key] = String(value);",
        "if (key === 'TZ') setLocalZone(String(value)); $&",
      ],
      ["delete target[key];", "if (key === 'TZ') setLocalZone(); $&"],
    ],
  },
  {
    reason:
      "`lib/intl` has the methods of dates and strings. Some words and digits of relative times were wrong.",
    test: "modules.js",
    file: "wasm-rquickjs/skeleton/src/builtin/intl.js",
    replace: [
      [/^const _origLocaleCompare.*(?=^export \{)/ms, ""],
      [
        "const autoMap = RTF_AUTO[canonicalUnit]",
        "const autoMap = { 0: 'this ' + canonicalUnit, ...RTF_AUTO[canonicalUnit] }",
      ],
      [/String\(absVal\)/g, "absVal.toLocaleString()"],
      ["if (n < 0) {", "if (1 / n < 0) {"],
      ["return val === 1 ?", "return Math.abs(val) === 1 ?"],
    ],
  },
];
