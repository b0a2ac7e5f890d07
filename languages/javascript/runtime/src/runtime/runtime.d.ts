// What the build provides to the adapter.

declare module "wasi:cli/environment@0.2.10" {
  export function getArguments(): string[];
}

declare module "wasi:cli/exit@0.2.10" {
  export function exitWithCode(code: number): never;
}

declare module "dhow:sqlite/database@0.1.0" {
  type Value = { tag: string; val?: unknown };
  export type Outcome = {
    columns: string[];
    rows: Value[][];
    changes: bigint;
    lastInsertRowid: bigint;
  };
  export class Connection {
    static open(name: string): Connection;
    execute(statement: string, parameters: Value[]): Outcome;
    inTransaction(): boolean;
  }
}

/** The functions below return JSON that the build appends to the bundle. An instance parses only what it uses. */
declare function $dhowLines(): string;
declare function $dhowMigrations(): string;
declare function $dhowNormalization(): string;
declare function $dhowProperties(): string;
