package main

import (
	"cmp"
	"context"
	"database/sql"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
)

//go:embed migrations/*.sql
var migrations embed.FS

var (
	opening sync.Mutex
	pool    *sql.DB
)

// database returns the connection pool. The first call that reaches the server applies the migrations.
func database(ctx context.Context) (*sql.DB, error) {
	opening.Lock()
	defer opening.Unlock()
	if pool != nil {
		return pool, nil
	}
	config, err := pgx.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		return nil, fmt.Errorf("DATABASE_URL: %w", err)
	}
	verifyServers(config)
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, 30*time.Second)
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	// A client that gives up must not cancel a long migration.
	ctx = context.WithoutCancel(ctx)
	defer conn.Close(ctx)
	if err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return migrate(ctx, tx) }); err != nil {
		return nil, err
	}
	pool = stdlib.OpenDB(*config)
	pool.SetMaxOpenConns(10)
	pool.SetMaxIdleConns(10)
	pool.SetConnMaxLifetime(30 * time.Minute)
	return pool, nil
}

// verifyServers treats the modes prefer and require as verify-full. With them, pgx would accept any certificate.
func verifyServers(config *pgx.ConnConfig) {
	if config.TLSConfig == nil || config.TLSConfig.VerifyPeerCertificate != nil {
		return
	}
	config.TLSConfig.InsecureSkipVerify, config.TLSConfig.ServerName = false, config.Host
	config.Fallbacks = slices.DeleteFunc(config.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	for _, f := range config.Fallbacks {
		f.TLSConfig.InsecureSkipVerify, f.TLSConfig.ServerName = false, f.Host
	}
}

// migrate applies the new files in the order of their names. The lock makes other replicas wait.
func migrate(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(hashtext('schema_migrations'));
		CREATE TABLE IF NOT EXISTS schema_migrations (name text PRIMARY KEY)`)
	if err != nil {
		return err
	}
	return fs.WalkDir(migrations, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		added, err := tx.Exec(ctx, "INSERT INTO schema_migrations VALUES ($1) ON CONFLICT DO NOTHING", path.Base(file))
		if err != nil || added.RowsAffected() == 0 {
			return err
		}
		script, err := migrations.ReadFile(file)
		if err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, string(script)); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		return nil
	})
}
