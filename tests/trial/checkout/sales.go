package main

import (
	"database/sql"
	"fmt"

	_ "modernc.org/sqlite"
)

// Each sale refers to a drawer, whose total changes in the same transaction.
const create = `
BEGIN IMMEDIATE;
CREATE TABLE drawers (id INTEGER PRIMARY KEY, total INTEGER);
CREATE TABLE rows (line TEXT UNIQUE, drawer INTEGER NOT NULL REFERENCES drawers ON DELETE CASCADE);
INSERT INTO drawers VALUES (1, 0);
PRAGMA user_version = %d;
COMMIT;`

// SQLite's procedure for changing a column. With foreign keys on, DROP TABLE would delete all sales.
const rebuild = `
PRAGMA foreign_keys = OFF;
BEGIN IMMEDIATE;
CREATE TABLE new_drawers (id INTEGER PRIMARY KEY, total INTEGER NOT NULL);
INSERT INTO new_drawers SELECT * FROM drawers;
DROP TABLE drawers;
ALTER TABLE new_drawers RENAME TO drawers;
PRAGMA user_version = %d;
COMMIT;
PRAGMA foreign_keys = ON;`

type salesDB struct {
	source string
	pool   *sql.DB
}

// openSales opens the database, and migrates it to a schema, counted from 1.
func openSales(path string, schema int) (*salesDB, error) {
	source := path + "?_txlock=immediate&_pragma=busy_timeout(5000)&_pragma=journal_mode(wal)&_pragma=foreign_keys(1)"
	pool, err := sql.Open("sqlite", source)
	if err != nil {
		return nil, err
	}
	pool.SetMaxOpenConns(1)
	var stored int
	switch err = pool.QueryRow("PRAGMA user_version").Scan(&stored); {
	case err != nil:
	case stored == 0:
		_, err = pool.Exec(fmt.Sprintf(create, schema))
	case stored < schema:
		_, err = pool.Exec(fmt.Sprintf(rebuild, schema))
	}
	return &salesDB{source, pool}, err
}

func (s *salesDB) add(line string) error {
	tx, err := s.pool.Begin()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.Exec("INSERT INTO rows VALUES (?, 1)", line); err != nil {
		return err
	}
	if _, err := tx.Exec("UPDATE drawers SET total = total + 1"); err != nil {
		return err
	}
	return tx.Commit()
}

// list uses a new connection, because cached pages would hide damage.
func (s *salesDB) list() (string, error) {
	db, err := sql.Open("sqlite", s.source)
	if err != nil {
		return "", err
	}
	defer db.Close()
	var lines, integrity string
	var count, total int
	const query = "SELECT coalesce(group_concat(line, char(10)), ''), count(*), (SELECT total FROM drawers) FROM rows"
	if err := db.QueryRow(query).Scan(&lines, &count, &total); err != nil {
		return "", err
	}
	if err := db.QueryRow("PRAGMA integrity_check").Scan(&integrity); err != nil {
		return "", err
	}
	if integrity != "ok" || count != total {
		return "", fmt.Errorf("the database is corrupt: %d sales for a total of %d; integrity: %s", count, total, integrity)
	}
	return lines, nil
}
