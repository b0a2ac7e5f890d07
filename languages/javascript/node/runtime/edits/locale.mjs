// Time zones and locales.

import { hooks } from "../make/edit.mjs";

/** @type {import("../make/edit.mjs").Edit[]} */
export default [
  {
    reason: "WASI has no time zones, so `Date` asks `src/zones.rs`.",
    test: "modules.js",
    file: "rquickjs-sys/quickjs/quickjs.c",
    replace: [
      [
        "static int getTimezoneOffset(int64_t time) {",
        '#include "dhow/dates.h"\n$& return zone_offset(time);',
      ],
      ["getTimezoneOffset(ti)", "zone_offset_of_local(ti)"],
    ],
  },
  {
    reason: "The engine reads impossible dates, so `Date` asks `src/dates.rs`.",
    test: "engine.js",
    file: "rquickjs-sys/quickjs/quickjs.c",
    replace: [
      [
        /^static JSValue js_Date_parse\([^;{]*\{/m,
        "$& return js_parse_date(ctx, argv[0]);",
      ],
    ],
  },
  {
    reason:
      "`lib/intl` has the methods of dates and strings. Some words and digits of relative times were wrong.",
    test: "modules.js",
    file: "wasm-rquickjs/skeleton/src/builtin/intl.js",
    replace: [
      hooks("intl"),
      [/^const _origLocaleCompare.*(?=^export \{)/ms, ""],
      ["= RTF_AUTO[canonicalUnit]", "= dhow.phrases(canonicalUnit, RTF_AUTO)"],
      [/String\(absVal\)/g, "absVal.toLocaleString()"],
      [/(?<=if \()n < 0(?=\) \{)/, "dhow.isPast(n)"],
      [/(?<=return )val(?= === 1 \?)/, "Math.abs(val)"],
    ],
  },
];
