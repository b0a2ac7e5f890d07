package main

import (
	"context"
	"database/sql"
	"sync"

	_ "modernc.org/sqlite" // `dhow build` replaces it with the node's SQLite.
)

var openSQLite = sync.OnceValues(func() (*sql.DB, error) {
	// A transaction takes the write lock at once, because a later attempt could fail instead of waiting.
	db, err := sql.Open("sqlite", "default?_txlock=immediate&_pragma=foreign_keys(1)")
	if err == nil {
		db.SetMaxOpenConns(8)
	}
	return db, err
})

// database returns the connection pool. The node applies k8s/migrations.yaml before the first query.
func database(context.Context) (*sql.DB, error) {
	return openSQLite()
}
