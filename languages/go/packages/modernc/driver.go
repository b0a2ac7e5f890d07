// Package sqlite takes the place of modernc.org/sqlite and of its fork github.com/glebarez/go-sqlite, and uses the
// node's SQLite.
package sqlite

import (
	"context"
	"database/sql"
	"database/sql/driver"
	node "dhow/sqlite"
	"reflect"
	"strconv"
)

func init() {
	sql.Register("sqlite", &Driver{})
}

var dialect = node.Dialect{
	WritesGoTimes: reflect.TypeOf(Error{}).PkgPath() == "modernc.org/sqlite",
	NewError:      func(code int, message string) error { return &Error{code, message} },
}

type conn struct{ *node.Conn }

// Driver is a driver.Driver.
type Driver struct{}

func (d *Driver) Open(name string) (driver.Conn, error) {
	connector, err := d.OpenConnector(name)
	if err != nil {
		return nil, err
	}
	return connector.Connect(context.Background())
}

func (d *Driver) OpenConnector(name string) (driver.Connector, error) {
	source, err := dialect.Parse(name)
	return node.Connector{Owner: d, Open: func(ctx context.Context) (driver.Conn, error) {
		inner, err := source.Connect(ctx)
		if err != nil {
			return nil, err
		}
		return &conn{inner}, nil
	}}, err
}

// Error is the failure of a statement.
type Error struct {
	code    int
	message string
}

// Code returns SQLite's extended result code.
func (e *Error) Code() int { return e.code }

// Error returns a text with the parts that programs look for.
func (e *Error) Error() string {
	text := e.message + " (" + strconv.Itoa(e.code) + ")"
	if e.code == 5 {
		text += " (SQLITE_BUSY)"
	}
	return text
}
