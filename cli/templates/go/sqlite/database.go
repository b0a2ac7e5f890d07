package main

import (
	"context"
	"database/sql"
	"sync"

	_ "example.com/{{name}}/internal/sqlite"
)

var openSQLite = sync.OnceValues(func() (*sql.DB, error) {
	db, err := sql.Open("sqlite", "default")
	if err == nil {
		db.SetMaxOpenConns(8)
	}
	return db, err
})

// database returns the connection pool. The node applies k8s/migrations.yaml before the first query.
func database(context.Context) (*sql.DB, error) {
	return openSQLite()
}
