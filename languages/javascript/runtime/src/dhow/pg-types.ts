// Converts values as `pg` does. The node's values first become PostgreSQL's text, which custom parsers expect.

import type { Column, Value } from "spin:postgres/postgres@4.0.0";
import { type Bytes, exactDecoder, view } from "./bytes.js";

type Parser = (text: string) => unknown;
export type Parsers = { getTypeParser(oid: number, format?: string): Parser };
type Type = {
  name: string;
  oid: number;
  print(value: never): string;
  parse?: Parser;
};

/** The engine has these methods, which the project's version of the standard library lacks. */
const toHex = (bytes: Bytes): string =>
  (bytes as Bytes & { toHex(): string }).toHex();
const fromHex: (text: string) => Bytes = Reflect.get(Uint8Array, "fromHex");

const pad = (number: number, width = 2): string =>
  `${number}`.padStart(width, "0");
const utf8 = (bytes: Bytes): string => exactDecoder.decode(bytes);
const data = (bytes: Bytes): DataView =>
  new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
const uuid = (bytes: Bytes): string =>
  toHex(bytes).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
const type = (
  name: string,
  oid: number,
  print: Type["print"] = String,
  parse?: Parser,
): Type => ({ name, oid, print, parse });
const array = (
  name: string,
  oid: number,
  parse: Parser,
  element?: (bytes: Bytes) => unknown,
): Type =>
  type(
    name,
    oid,
    element ? (bytes) => printArray(elements(bytes, element)) : printArray,
    (text) => parseArray(text, parse),
  );

/** The types that the node converts, by its names for them. */
const CONVERTED: Record<string, Type> = {
  boolean: type(
    "BOOL",
    16,
    (value) => (value ? "t" : "f"),
    (text) => text === "t",
  ),
  int16: type("INT2", 21, String, Number),
  int32: type("INT4", 23, String, Number),
  int64: type("INT8", 20),
  floating32: type("FLOAT4", 700, printFloat32, Number),
  floating64: type("FLOAT8", 701, String, Number),
  decimal: type("NUMERIC", 1700),
  str: type("TEXT", 25),
  uuid: type("UUID", 2950),
  binary: type(
    "BYTEA",
    17,
    (bytes) => `\\x${toHex(bytes)}`,
    (text) => fromHex(text.slice(2)),
  ),
  jsonb: type("JSONB", 3802, utf8, JSON.parse),
  date: type("DATE", 1082, printDate, (text) => new Date(text)),
  time: type("TIME", 1083, printTime),
  datetime: type("TIMESTAMP", 1114, printTimestamp, parseTimestamp),
  "array-int32": array("_INT4", 1007, Number),
  "array-int64": array("_INT8", 1016, String),
  "array-decimal": array("_NUMERIC", 1231, Number),
  "array-str": array("_TEXT", 1009, String),
};

/** Types that the node reports by PostgreSQL's name. All but the first arrive in the binary format. */
const BINARY: Type[] = [
  type(
    "TIMESTAMPTZ",
    1184,
    (parts) => `${printTimestamp(parts)}+00`,
    parseTimestamp,
  ),
  type("CHAR", 18, utf8),
  type("NAME", 19, utf8),
  type("OID", 26, (bytes) => `${data(bytes).getUint32(0)}`, Number),
  type("JSON", 114, utf8, JSON.parse),
  type("XML", 142, utf8),
  type("VOID", 2278, utf8),
  array(
    "_BOOL",
    1000,
    (text) => text === "t",
    (bytes) => (bytes[0] ? "t" : "f"),
  ),
  array("_INT2", 1005, Number, (bytes) => data(bytes).getInt16(0)),
  array("_FLOAT8", 1022, Number, (bytes) => data(bytes).getFloat64(0)),
  array("_UUID", 2951, String, uuid),
];

const ALL = [...Object.values(CONVERTED), ...BINARY];
const parsers = new Map(ALL.map(({ oid, parse }) => [oid, parse]));

export const types = {
  builtins: Object.fromEntries(ALL.map(({ name, oid }) => [name, oid])),
  getTypeParser: (oid: number): Parser => parsers.get(oid) ?? String,
  setTypeParser(oid: number, parser: Parser): void {
    if (!parsers.has(oid) || typeof parser !== "function")
      throw new TypeError(`pg: cannot set a parser for the type ${oid}`);
    parsers.set(oid, parser);
  },
};

/** `textType` returns the OID of a named type whose binary format is its text. */
export function decoderOf(
  { name, dataType }: Column,
  textType: (name: string) => number | undefined,
  custom: Parsers = types,
): { name: string; dataTypeID: number; decode(value: Value): unknown } {
  const other = dataType.val;
  const known =
    CONVERTED[dataType.tag] ??
    BINARY.find((it) => it.name.toLowerCase() === other);
  const oid = known?.oid ?? (other && textType(other));
  if (!oid)
    throw new TypeError(
      `pg: the column \`${name}\` has the unsupported type ${other ?? dataType.tag}: cast it to text`,
    );
  const print = known?.print ?? utf8;
  const parse = custom.getTypeParser(oid, "text");
  return {
    name,
    dataTypeID: oid,
    decode: ({ tag, val }) =>
      tag === "db-null" ? null : parse(print(val as never)),
  };
}

export function encode(value: unknown): Value {
  if (value == null) return { tag: "db-null" };
  return ArrayBuffer.isView(value)
    ? { tag: "binary", val: view(value) }
    : { tag: "str", val: print(value) };
}

function print(value: unknown): string {
  if (typeof value !== "object" || value === null) return `${value}`;
  if (value instanceof Date) return value.toISOString();
  if (Array.isArray(value)) return printArray(value);
  if (ArrayBuffer.isView(value)) return `\\x${toHex(view(value))}`;
  return "toPostgres" in value && typeof value.toPostgres === "function"
    ? print(value.toPostgres(print))
    : JSON.stringify(value);
}

function printArray(values: unknown[]): string {
  const element = (value: unknown): string =>
    Array.isArray(value)
      ? printArray(value)
      : `"${print(value).replace(/["\\]/g, "\\$&")}"`;
  return `{${Array.from(values, (value) => (value == null ? "NULL" : element(value)))}}`;
}

/** Reads one dimension, as `printArray` writes it. */
function parseArray(text: string, parse: Parser): unknown[] {
  return Array.from(
    text.matchAll(/NULL|"((?:[^"\\]|\\.)*)"/gs),
    ([, quoted]) =>
      quoted === undefined ? null : parse(quoted.replace(/\\(.)/gs, "$1")),
  );
}

function elements(bytes: Bytes, read: (bytes: Bytes) => unknown): unknown[] {
  if (data(bytes).getInt32(0) > 1)
    throw new TypeError(
      "pg: an array of several dimensions is not supported: cast it to text",
    );
  const values: unknown[] = [];
  // The header of one dimension has five integers. Each element follows its length, which is -1 for NULL.
  for (let at = 20; at < bytes.length;) {
    const length = data(bytes).getInt32(at);
    values.push(
      length < 0 ? null : read(bytes.subarray(at + 4, at + 4 + length)),
    );
    at += 4 + Math.max(length, 0);
  }
  return values;
}

/** Returns the shortest text that reads back as the same `real`. */
function printFloat32(value: number): string {
  let digits = 1;
  while (digits < 9 && Math.fround(Number(value.toPrecision(digits))) !== value)
    digits++;
  return `${Number(value.toPrecision(digits))}`;
}

function printTimestamp(parts: number[]): string {
  return `${printDate(parts)} ${printTime(parts.slice(3))}`;
}

/** Local time is UTC, and so are the node's values. */
function parseTimestamp(text: string): Date {
  return new Date(`${text.replace(" ", "T").replace("+00", "")}Z`);
}

function printDate([year, month, day]: number[]): string {
  if (year < 1)
    throw new RangeError(
      "pg: a date before the year 1 is not supported: cast it to text",
    );
  return `${pad(year, 4)}-${pad(month)}-${pad(day)}`;
}

function printTime([hour, minute, second, nanosecond]: number[]): string {
  return `${pad(hour)}:${pad(minute)}:${pad(second)}${`.${pad(nanosecond, 9)}`.replace(/\.?0*$/, "")}`;
}
