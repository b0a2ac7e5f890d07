// Package sqlite3 takes the place of modernc.org/sqlite/lib. It has only the result codes that a program can meet.
package sqlite3

const (
	SQLITE_OK                    = 0
	SQLITE_ERROR                 = 1
	SQLITE_PERM                  = 3
	SQLITE_ABORT                 = 4
	SQLITE_BUSY                  = 5
	SQLITE_LOCKED                = 6
	SQLITE_NOMEM                 = 7
	SQLITE_READONLY              = 8
	SQLITE_INTERRUPT             = 9
	SQLITE_IOERR                 = 10
	SQLITE_CORRUPT               = 11
	SQLITE_NOTFOUND              = 12
	SQLITE_FULL                  = 13
	SQLITE_CANTOPEN              = 14
	SQLITE_TOOBIG                = 18
	SQLITE_CONSTRAINT            = 19
	SQLITE_MISMATCH              = 20
	SQLITE_MISUSE                = 21
	SQLITE_AUTH                  = 23
	SQLITE_RANGE                 = 25
	SQLITE_NOTADB                = 26
	SQLITE_BUSY_RECOVERY         = 261
	SQLITE_BUSY_SNAPSHOT         = 517
	SQLITE_CONSTRAINT_CHECK      = 275
	SQLITE_CONSTRAINT_FOREIGNKEY = 787
	SQLITE_CONSTRAINT_NOTNULL    = 1299
	SQLITE_CONSTRAINT_PRIMARYKEY = 1555
	SQLITE_CONSTRAINT_TRIGGER    = 1811
	SQLITE_CONSTRAINT_UNIQUE     = 2067
	SQLITE_CONSTRAINT_ROWID      = 2579
)
