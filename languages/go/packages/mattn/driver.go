// Package sqlite3 takes the place of github.com/mattn/go-sqlite3, and uses the node's SQLite.
package sqlite3

import (
	"context"
	"database/sql"
	"database/sql/driver"
	node "dhow/sqlite"
	"strconv"
	"syscall"
)

func init() {
	sql.Register("sqlite3", &SQLiteDriver{})
}

var dialect = node.Dialect{IsMattn: true, NewError: func(code int, message string) error {
	return Error{Code: ErrNo(code & 0xff), ExtendedCode: ErrNoExtended(code), message: message}
}}

// SQLiteConn is a connection.
type SQLiteConn struct{ *node.Conn }

// SQLiteDriver is a driver.Driver.
type SQLiteDriver struct {
	// ConnectHook runs for each new connection.
	ConnectHook func(*SQLiteConn) error
}

func (d *SQLiteDriver) Open(name string) (driver.Conn, error) {
	connector, err := d.OpenConnector(name)
	if err != nil {
		return nil, err
	}
	return connector.Connect(context.Background())
}

func (d *SQLiteDriver) OpenConnector(name string) (driver.Connector, error) {
	// As natively, an invalid name fails at the first use, and not in sql.Open.
	source, invalid := dialect.Parse(name)
	return node.Connector{Owner: d, Open: func(ctx context.Context) (driver.Conn, error) {
		if invalid != nil {
			return nil, invalid
		}
		inner, err := source.Connect(ctx)
		if err != nil {
			return nil, err
		}
		conn := &SQLiteConn{inner}
		if d.ConnectHook != nil {
			if err := d.ConnectHook(conn); err != nil {
				conn.Close()
				return nil, err
			}
		}
		return conn, nil
	}}, nil
}

// Error is the failure of a statement.
type Error struct {
	Code         ErrNo
	ExtendedCode ErrNoExtended
	SystemErrno  syscall.Errno
	message      string
}

// ErrNo is one of SQLite's primary result codes.
type ErrNo int

// ErrNoExtended is one of SQLite's extended result codes.
type ErrNoExtended int

func (e Error) Error() string         { return e.message }
func (e ErrNo) Error() string         { return ErrNoExtended(e).Error() }
func (e ErrNoExtended) Error() string { return "SQLite result code " + strconv.Itoa(int(e)) }

// The primary codes that a program can meet.
const (
	ErrError      ErrNo = 1
	ErrPerm       ErrNo = 3
	ErrAbort      ErrNo = 4
	ErrBusy       ErrNo = 5
	ErrLocked     ErrNo = 6
	ErrNomem      ErrNo = 7
	ErrReadonly   ErrNo = 8
	ErrInterrupt  ErrNo = 9
	ErrIoErr      ErrNo = 10
	ErrCorrupt    ErrNo = 11
	ErrNotFound   ErrNo = 12
	ErrFull       ErrNo = 13
	ErrCantOpen   ErrNo = 14
	ErrTooBig     ErrNo = 18
	ErrConstraint ErrNo = 19
	ErrMismatch   ErrNo = 20
	ErrMisuse     ErrNo = 21
	ErrAuth       ErrNo = 23
	ErrRange      ErrNo = 25
	ErrNotADB     ErrNo = 26
)

// The extended codes that a program can meet.
const (
	ErrBusyRecovery         ErrNoExtended = 261
	ErrBusySnapshot         ErrNoExtended = 517
	ErrConstraintCheck      ErrNoExtended = 275
	ErrConstraintForeignKey ErrNoExtended = 787
	ErrConstraintNotNull    ErrNoExtended = 1299
	ErrConstraintPrimaryKey ErrNoExtended = 1555
	ErrConstraintTrigger    ErrNoExtended = 1811
	ErrConstraintUnique     ErrNoExtended = 2067
	ErrConstraintRowID      ErrNoExtended = 2579
)
