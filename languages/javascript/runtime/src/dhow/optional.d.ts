// Interfaces that `wit/world.wit` must import before a program can use them.

declare module "dhow:crypto/pbkdf2@0.1.0" {
  export function iterate(
    hash: string,
    key: Uint8Array,
    link: Uint8Array,
    rounds: number,
  ): [last: Uint8Array, sum: Uint8Array];
}

declare module "spin:postgres/postgres@4.0.0" {
  export type Value = { tag: string; val?: unknown };
  export type Column = {
    name: string;
    dataType: { tag: string; val?: string };
  };
  export class Connection {
    static open(address: string): Connection;
    query(
      statement: string,
      parameters: Value[],
    ): { columns: Column[]; rows: Value[][] };
    execute(statement: string, parameters: Value[]): bigint;
  }
}

declare module "fermyon:spin/sqlite@2.0.0" {
  export type Value = { tag: string; val?: unknown };
  export class Connection {
    static open(database: string): Connection;
    execute(
      statement: string,
      parameters: Value[],
    ): { columns: string[]; rows: { values: Value[] }[] };
  }
}
