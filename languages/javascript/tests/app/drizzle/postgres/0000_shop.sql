CREATE TABLE orders (name text NOT NULL, zoned timestamptz, plain timestamp);
