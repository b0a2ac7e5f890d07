package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
	"time"

	"modernc.org/sqlite"
)

const endlessRows = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x FROM c"

var databaseFolder = "."

// fileCases get a new folder with the closed database a.db, whose table t has the value 1.
var fileCases = map[string]func(folder, path string) bool{
	"file exists": func(folder, path string) bool {
		return must(os.Stat(path)).Size() > 0 && len(must(os.ReadDir(folder))) == 1
	},
	"folder is archived": func(folder, _ string) bool {
		check(os.CopyFS(folder+"-copy", os.DirFS(folder)))
		return sumAfter(folder+"-copy/a.db", "") == 1
	},
	"file is overwritten": func(_, path string) bool {
		earlier := must(os.ReadFile(path))
		sumAfter(path, "UPDATE t SET n = 2")
		check(os.WriteFile(path, earlier, 0o666))
		return sumAfter(path, "") == 1
	},
	"folder is deleted": func(folder, path string) bool {
		check(errors.Join(os.RemoveAll(folder), os.Mkdir(folder, 0o777)))
		return sumAfter(path, "CREATE TABLE IF NOT EXISTS t (n)") == 0
	},
	"folder is renamed": func(folder, _ string) bool {
		check(os.Rename(folder, folder+"-new"))
		return sumAfter(folder+"-new/a.db", "") == 1
	},
	"missing file": func(folder, path string) bool {
		return codeOf("file:"+path+"'x?mode=rw") == 14 && codeOf("file:"+path+"x?mode=ro") == 14 &&
			codeOf(folder+"/absent/a.db") == 14 && len(must(os.ReadDir(folder))) == 1
	},
	"modes": func(_, path string) bool {
		return codeOf("file:"+path+"?mode=ro") == 8 && codeOf("file:"+path+"?mode=rw") == 0
	},
	"scratch file": func(string, string) bool {
		path := must(os.MkdirTemp("", "")) + "/a.db"
		sumAfter(path, "CREATE TABLE t (n)")
		return os.Remove(path) == nil && os.Remove(path[:len(path)-len("/a.db")]) == nil
	},
	"relative names": func(folder, _ string) bool {
		defer os.Chdir(must(os.Getwd()))
		check(os.Chdir(folder))
		return sumAfter("a.db", "VACUUM INTO 'b'; ATTACH 'b' AS b; INSERT INTO t SELECT * FROM b.t") == 2 && sumAfter("b", "") == 1
	},
	"backup": func(folder, path string) bool {
		db := openOne(path)
		defer db.Close()
		copyWith(db, backups.NewBackup, folder+"/b.db")
		sumAfter(folder+"/b.db", "UPDATE t SET n = n + 1")
		copyWith(db, backups.NewRestore, folder+"/b.db")
		return one[int](db, "SELECT n FROM t") == 2
	},
	"batches": func(_, path string) bool {
		db := openOne(path)
		defer db.Close()
		tx := must(db.Begin())
		rows, x := must(tx.Query(endlessRows)), 0
		for i := 1; i <= 2500 && x == i-1 && rows.Next(); i++ {
			if check(rows.Scan(&x)); x%500 == 0 {
				must(tx.Exec("UPDATE t SET n = ?", x))
			}
		}
		check(errors.Join(rows.Close(), tx.Commit()))
		// This fails while a statement is open.
		must(db.Exec("VACUUM"))
		return one[int](db, "SELECT n FROM t") == 2500
	},
	"values and functions": func(_, path string) bool {
		db := openOne(path)
		defer db.Close()
		return one[string](db, "SELECT ?", "a\xff") == "a\xff" && one[float64](db, "SELECT floor(sqrt(10))") == 3
	},
}

// useDatabaseFiles checks that a SQLite database is the file at its path.
func useDatabaseFiles() object {
	root, checks := must(os.MkdirTemp(databaseFolder, "")), object{}
	defer os.RemoveAll(root)
	for name, holds := range fileCases {
		func() {
			defer func() {
				if failure := recover(); failure != nil {
					log.Println(name, failure)
					checks["sqlite "+name] = false
				}
			}()
			folder := must(os.MkdirTemp(root, ""))
			sumAfter(folder+"/a.db", "CREATE TABLE t AS SELECT 1 AS n")
			checks["sqlite "+name] = holds(folder, folder+"/a.db")
		}()
	}
	return checks
}

// survivesCancellation checks that a canceled statement leaves its connection's settings.
func survivesCancellation(_, path string) bool {
	db := openOne(path)
	defer db.Close()
	must(db.Exec("PRAGMA foreign_keys = ON"))
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	tx := must(db.Begin())
	_, err := tx.ExecContext(ctx, "INSERT INTO t SELECT count(*) FROM ("+endlessRows+")")
	tx.Rollback()
	return errors.Is(err, context.DeadlineExceeded) && one[bool](db, "PRAGMA foreign_keys")
}

func openOne(source string) *sql.DB {
	db := must(sql.Open("sqlite", source))
	db.SetMaxOpenConns(1)
	return db
}

func sumAfter(source, script string) int {
	db := openOne(source)
	defer db.Close()
	must(db.Exec(script + "; SELECT 1"))
	return one[int](db, "SELECT total(n) FROM t")
}

// codeOf returns the result code of a write.
func codeOf(source string) int {
	db := openOne(source)
	defer db.Close()
	if _, err := db.Exec("CREATE TABLE u (n)"); err != nil {
		return err.(*sqlite.Error).Code()
	}
	return 0
}

type backups interface {
	NewBackup(string) (*sqlite.Backup, error)
	NewRestore(string) (*sqlite.Backup, error)
}

func copyWith(db *sql.DB, prepare func(backups, string) (*sqlite.Backup, error), other string) {
	conn := must(db.Conn(context.Background()))
	defer conn.Close()
	check(conn.Raw(func(raw any) error {
		backup := must(prepare(raw.(backups), other))
		for must(backup.Step(1)) {
		}
		return backup.Finish()
	}))
}
