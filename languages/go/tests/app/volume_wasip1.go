package main

import "gorm.io/driver/sqlite"

func init() {
	sqliteSource = "/data/test.db"
	// This dialect uses mattn/go-sqlite3, which takes a minute to compile natively.
	dialects["gorm sqlite"] = sqlite.Open("file:/data/gorm.db?_fk=1")
}
