// The cells of the server's tables: their current text, and their order.
import type { Column, TableRow } from "../protocol.ts";
import { quantity, visible } from "./format.ts";

const UNIT_SECONDS = new Map([
  ["y", 31_536_000],
  ["d", 86_400],
  ["h", 3600],
  ["m", 60],
  ["s", 1],
]);
const DURATION = /^(\d+[ydhms])+$/;
const QUANTITY = /^-?\d+(\.\d+)?([numkMGTPE]|[KMGTPE]i)?$/;
const ABSENT = /^(<\w+>)?$/;

/** Reports whether a cell is a time that keeps growing. The server sends a row again only when its object changes. */
export function isRunningTime(columns: Column[], { cells }: TableRow, index: number): boolean {
  const { name = "", type } = columns[index] ?? {};
  const grows =
    name === "Duration"
      ? cells[columns.findIndex((other) => other.name === "Status")] === "Running"
      : name !== "Age" && (type === "date" || ["Last Schedule", "Last Seen", "First Seen"].includes(name));
  return grows && DURATION.test(String(cells[index]));
}

/** Returns a cell as it is shown, filtered and sorted. */
export function cellText(columns: Column[], row: TableRow, index: number, now: number): string {
  const value = row.cells[index] ?? "";
  const text = typeof value === "object" ? JSON.stringify(value) : String(value);
  if (isRunningTime(columns, row, index)) return formatDuration(parseDuration(text) + Math.max(0, now - row.received) / 1000);
  // The time since the last restart is only right at the moment when the row was printed.
  return visible(columns[index]?.name === "Restarts" ? text.replace(/ \(.*/, "") : text);
}

/** Returns the sort key for a column with these texts. All of them decide, because `5m` is a duration and a quantity. */
export function sortKey(texts: string[]): (text: string) => string | number {
  for (const [pattern, parse] of [
    [DURATION, parseDuration],
    [QUANTITY, quantity],
  ] as const) {
    if (texts.every((text) => pattern.test(text) || ABSENT.test(text)))
      return (text) => (ABSENT.test(text) ? -Infinity : parse(text));
  }
  return (text) => text.replace(/\d+/g, (digits) => digits.padStart(16, "0"));
}

function parseDuration(text: string): number {
  return [...text.matchAll(/(\d+)(\D)/g)].reduce(
    (sum, [, amount, unit = ""]) => sum + Number(amount) * (UNIT_SECONDS.get(unit) ?? 0),
    0,
  );
}

/** Uses a second unit only for small amounts, because the server has rounded larger ones. */
function formatDuration(seconds: number): string {
  const [[unit, size] = ["s", 1], smaller] = [...UNIT_SECONDS].filter(([, length]) => seconds >= 2 * length);
  const amount = Math.floor(seconds / size);
  const rest = smaller && amount < 8 ? Math.floor((seconds % size) / smaller[1]) : 0;
  return `${amount}${unit}${rest ? `${rest}${smaller?.[0]}` : ""}`;
}
