// The functions that `edits/url.mjs` makes `URL` and the legacy parser call.

import type * as path from "node:path";
import { builtin } from "../builtin.js";

type Pairs = [string, string][];

/** The property in which a `URLSearchParams` keeps the query that it parsed last. */
const PARSED = "_search";

/** Decodes a run of escapes. Bytes that are not UTF-8 become replacement characters. */
export function decode(escapes: string): string {
  return Buffer.from(escapes.replaceAll("%", ""), "hex").toString();
}

export function pairsOf(
  params: object,
  known: Pairs,
  parsePairs: (query: string) => Pairs,
  query: string,
): Pairs {
  if (Reflect.get(params, PARSED) === query) return known;
  Object.defineProperty(params, PARSED, { value: query, configurable: true });
  return parsePairs(query);
}

export function forgetQuery(params: object): void {
  Reflect.deleteProperty(params, PARSED);
}

export function absolute(file: string): string {
  const resolved = builtin<typeof path>("node:path").resolve(file);
  return file.endsWith("/") ? `${resolved}/` : resolved;
}

export function parse(url: string, base?: string): URL | null {
  return URL.canParse(url, base) ? new URL(url, base) : null;
}

/** An `@` before the query may end a user's name. */
export function mayBePlainPath(text: string, hasHash: boolean): boolean {
  return !hasHash && !/^[^?]*@/.test(text);
}

export function withoutBreaksInHost(text: string): string {
  return text.replace(/^[^#/?]*/, (host) => host.replace(/[\t\n\r]/g, ""));
}
