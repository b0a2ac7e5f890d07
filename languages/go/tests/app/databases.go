package main

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"reflect"
	"sync"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"
)

var sqliteSource = "native.db?_pragma=busy_timeout(30000)"

func usePostgres(_ http.ResponseWriter, r *http.Request) any {
	db := must(sql.Open("pgx", os.Getenv("DATABASE_URL")))
	defer db.Close()
	answer := store(db, r)
	answer["tls"] = one[bool](db, "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
	return answer
}

func useSQLite(_ http.ResponseWriter, r *http.Request) any {
	db := must(sql.Open("sqlite", sqliteSource))
	defer db.Close()
	return store(db, r)
}

func store(db *sql.DB, r *http.Request) object {
	must(db.Exec("DROP TABLE IF EXISTS texts; CREATE TABLE texts (text text)"))
	must(db.Exec("INSERT INTO texts VALUES ($1)", string(must(io.ReadAll(r.Body)))))
	tx := must(db.Begin())
	must(tx.Exec("INSERT INTO texts VALUES ('gone')"))
	check(tx.Rollback())
	return object{"text": one[string](db, "SELECT text FROM texts"), "rolled_back": one[int](db, "SELECT count(*) FROM texts") == 1}
}

// libraries checks the parts of the adapters that the other routes do not reach.
func libraries(http.ResponseWriter, *http.Request) any {
	db := must(sql.Open("sqlite", sqliteSource))
	defer db.Close()
	must(db.Exec(`DROP TABLE IF EXISTS counts; /* ; */ CREATE TABLE counts (n, "a;b"); -- it's; a comment
		CREATE TRIGGER mark AFTER UPDATE OF n ON counts BEGIN UPDATE counts SET "a;b" = CASE 1 WHEN 1 THEN ';' END; END;
		INSERT INTO counts (rowid, n) VALUES (7, 0); -- the end`))
	// Each transaction waits for the lock while another one sleeps.
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			tx := must(db.Begin())
			must(tx.Exec("UPDATE counts SET n = n + 1"))
			time.Sleep(time.Millisecond)
			check(tx.Commit())
		})
	}
	writers.Wait()
	keepsValues := true
	for _, value := range []any{nil, int64(-1 << 63), 1.5, "", []byte{0, 255}} {
		keepsValues = keepsValues && reflect.DeepEqual(one[any](db, "SELECT ?", value), value)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	_, endless := db.ExecContext(ctx, "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x FROM c) SELECT count(*) FROM c")
	inserted := must(db.Exec("INSERT INTO counts (n) VALUES (0), (0)"))
	checks := object{
		"sqlite scripts and writers": one[string](db, `SELECT n || "a;b" FROM counts`) == "4;",
		"sqlite values":              keepsValues,
		"sqlite numbered parameters": one[string](db, "SELECT $2 || '$1' || $1", "a", "b") == "b$1a",
		"sqlite effects":             must(inserted.RowsAffected()) == 2 && must(inserted.LastInsertId()) == 9,
		"sqlite cancellation":        errors.Is(endless, context.DeadlineExceeded),
		"sqlite named parameters":    one[string](db, "SELECT :b || ':a' || @a || :b", sql.Named("a", "a"), sql.Named("b", "b")) == "b:aab",
	}
	for name, dialect := range dialects {
		checks[name] = keepsArticles(dialect)
	}
	maps.Copy(checks, useDatabaseFiles())
	maps.Copy(checks, useStandardLibrary())
	maps.Copy(checks, makeSystemCalls())
	maps.Copy(checks, shareFiles())
	return checks
}

func one[T any](db *sql.DB, query string, args ...any) (value T) {
	check(db.QueryRow(query, args...).Scan(&value))
	return value
}
