// The merged log of several containers.
import type { LogLine } from "../protocol.ts";
import { compare, visible } from "./format.ts";

/** The lines that the page keeps. Older ones are dropped. */
export const LINES_MAX = 10_000;

export interface Line extends LogLine {
  /** Unique, and in time order when sorted as text. */
  id: string;
  namespace?: string;
  /** Set in the results of a search. */
  node?: string;
  deleted?: boolean;
}

/** Gives followed lines their IDs. Lines with equal times keep the order in which they arrived. */
export function identify(lines: LogLine[], received: number): Line[] {
  return lines.map((line, index) => {
    const [whole, fraction = ""] = line.time.replace("Z", "").split(".");
    return { ...line, id: `${whole}.${fraction.padEnd(9, "0")}/${String(received + index).padStart(12, "0")}` };
  });
}

/** Merges lines by time, without repeating any. */
export function merge(lines: Line[], added: Line[]): Line[] {
  const known = new Set(lines.map(({ id }) => id));
  const fresh = added
    .filter(({ id }) => !known.has(id))
    .map((line) => ({ ...line, text: visible(line.text.replace(/\r?\n?$/, "")) }));
  return fresh.length === 0
    ? lines
    : lines
        .concat(fresh)
        .sort((a, b) => compare(a.id, b.id))
        .slice(-LINES_MAX);
}

/** The state of a repeated search. Times are in one fixed format, so they sort as text. */
export interface Cursor {
  /** The start of the next search. */
  time: string;
  /** For each node that did not answer, the time from which its lines are missing. */
  absent: Map<string, string>;
}

/** Moves past a search that ran at `time`. If a node has returned, the next search goes back for its lines. */
export function advance(cursor: Cursor | undefined, time: string, absentNodes: string[]): Cursor {
  const searched = cursor?.time ?? time;
  const absent = new Map(absentNodes.map((node) => [node, cursor?.absent.get(node) ?? searched]));
  let next = time;
  for (const [node, since] of cursor?.absent ?? []) if (!absent.has(node) && since < next) next = since;
  return { time: next, absent };
}

/** Splits text at the matches of a search. The parts at odd positions are the matches. */
export function splitMatches(text: string, query: string): string[] {
  return query ? text.split(new RegExp(`(${query.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i")) : [text];
}

/** Returns the last few lines that a program wrote itself, without the backtrace that the node appends after a trap. */
export function lastOutput(lines: string[]): string[] {
  const noise = /^\s*$|^\s+(\d+: |… and more)|wasm (trap|backtrace):|RUST_BACKTRACE/;
  return lines
    .filter((text) => !noise.test(text))
    .slice(-4)
    .map((text) => text.slice(0, 300));
}
