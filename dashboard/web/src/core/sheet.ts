// Small tables that describe a part of an object.

export interface Target {
  apiVersion?: string;
  kind: string;
  namespace?: string;
  name: string;
  /** Follows the link. */
  detail?: string;
}

/** A line of a cell: literal text, text in which backticks mark code, or a link to an object. */
export type Entry = string | { prose: string } | Target;

export interface Sheet {
  title: string;
  columns: string[];
  rows: (Entry | Entry[])[][];
  /** Says how to read the rows, or their absence. Backticks mark code. */
  note?: string;
}

export function hasContent({ rows, note }: Sheet): boolean {
  return rows.length > 0 || !!note;
}
