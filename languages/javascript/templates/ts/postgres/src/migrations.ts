// Names and SQL scripts. Each runs once, in this order, so change the schema by adding one.
export const migrations: [string, string][] = [
  [
    "0001_notes",
    `CREATE TABLE notes (
      id integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
      text text NOT NULL
    )`,
  ],
];
