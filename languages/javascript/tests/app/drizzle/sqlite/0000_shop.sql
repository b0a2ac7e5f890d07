CREATE TABLE products (id integer PRIMARY KEY, name text NOT NULL);
--> statement-breakpoint
CREATE UNIQUE INDEX products_name ON products (name);
