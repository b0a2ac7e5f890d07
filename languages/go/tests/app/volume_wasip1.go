package main

import "gorm.io/driver/sqlite"

func init() {
	sqliteSource = "/data/test.db"
	databaseFolder = "/data"
	// Natively, mattn/go-sqlite3 keeps the connection, but modernc.org/sqlite does not.
	fileCases["connection after a cancellation"] = survivesCancellation
	// This dialect uses mattn/go-sqlite3, which takes a minute to compile natively.
	dialects["gorm sqlite"] = sqlite.Open("file:/data/gorm.db?_fk=1")
}
