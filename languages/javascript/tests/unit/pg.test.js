// Compares the conversions of values with those of `pg`.

import assert from "node:assert/strict";
import { test } from "node:test";
import pg from "pg";
import utilities from "pg/lib/utils.js";
import { decoderOf, encode } from "../../runtime/src/dhow/pg-types.ts";

test("parameters become the same text", () => {
  for (const value of [
    1.5,
    2n ** 63n,
    false,
    "it's",
    { a: [1] },
    [],
    [
      ['"\\', null],
      ["NULL", 1],
    ],
    { toPostgres: () => 7 },
  ])
    assert.equal(encode(value).val, utilities.prepareValue(value));
});

test("the node's values become what pg makes of PostgreSQL's text", () => {
  for (const [tag, val, oid, text] of [
    ["boolean", false, 16, "f"],
    ["int32", -7, 23, "-7"],
    ["int64", 2n ** 60n, 20, "1152921504606846976"],
    ["floating32", Math.fround(0.1), 700, "0.1"],
    ["decimal", "1.50", 1700, "1.50"],
    ["date", [2024, 2, 29], 1082, "2024-02-29"],
    ["time", [7, 8, 10, 0], 1083, "07:08:10"],
    ["datetime", [2024, 2, 29, 7, 8, 9, 12e7], 1114, "2024-02-29 07:08:09.12"],
    ["array-str", ['a"', undefined, "NULL"], 1009, '{"a\\"",NULL,"NULL"}'],
  ]) {
    const column = decoderOf({ name: "a", dataType: { tag } }, () => undefined);
    assert.equal(column.dataTypeID, oid);
    assert.deepEqual(
      column.decode({ tag, val }),
      pg.types.getTypeParser(oid)(text),
    );
  }
});
