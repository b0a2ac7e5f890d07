export type Value = null | number | bigint | string | Uint8Array;
export type Outcome = {
  columns: string[];
  types: string[];
  rows: Value[][];
  changes: number;
  lastInsertRowid: number | bigint;
};

/** See `wit/deps/sqlite.wit`. An error of SQLite has the property `resultCode`. */
export class Connection {
  constructor(name: string);
  execute(sql: string, values: Value[], bigints: boolean): Outcome;
  inTransaction(): boolean;
  close(): void;
}
