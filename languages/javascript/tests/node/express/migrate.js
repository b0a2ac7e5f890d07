const pool = require("./database");

pool
  .query(
    "CREATE TABLE orders (id serial, customer text, item text UNIQUE, due timestamptz, details jsonb)",
  )
  .then(() => console.log("migrated"))
  .finally(() => pool.end());
