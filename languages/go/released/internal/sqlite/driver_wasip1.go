// Part of Dhow's adapter: `dhow refresh` replaces this file.

package sqlite

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
)

//go:wasmimport dhow_v1 sqlite_open
func nodeOpen(label string) uint32

//go:wasmimport dhow_v1 sqlite_execute
func nodeExecute(handle uint32, request *byte, length uint32) int32

//go:wasmimport dhow_v1 sqlite_close
func nodeClose(handle uint32)

func init() {
	sql.Register("sqlite", nodeDriver{})
}

type nodeDriver struct{}

func (nodeDriver) Open(label string) (driver.Conn, error) {
	c := &conn{handle: nodeOpen(label)}
	// The first statement opens the database and applies its migrations.
	if _, err := c.run(context.Background(), "SELECT 1", nil); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// conn is a connection, and also its transaction.
type conn struct {
	handle uint32
	// isBroken is set when a statement is canceled or a commit fails. Closing then rolls back.
	isBroken bool
}

func (c *conn) IsValid() bool                             { return !c.isBroken }
func (c *conn) Prepare(query string) (driver.Stmt, error) { return statement{c, query}, nil }
func (c *conn) Begin() (driver.Tx, error)                 { return nil, errors.ErrUnsupported }
func (c *conn) Commit() error                             { return c.end("COMMIT") }
func (c *conn) Rollback() error                           { return c.end("ROLLBACK") }

func (c *conn) Close() error {
	nodeClose(c.handle)
	return nil
}

// BeginTx takes the write lock at once, because a later attempt could fail instead of waiting.
func (c *conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	begin := "BEGIN IMMEDIATE"
	if options.ReadOnly {
		begin = "BEGIN"
	}
	_, err := c.run(ctx, begin, nil)
	return c, err
}

func (c *conn) end(query string) error {
	_, err := c.run(context.Background(), query, nil)
	c.isBroken = err != nil
	return err
}

// run executes a script, and returns the result of its last statement.
func (c *conn) run(ctx context.Context, script string, args []driver.NamedValue) (*result, error) {
	queries, last := split(script), &result{}
	if len(queries) > 1 && len(args) > 0 {
		return nil, errors.New("sqlite: a query with parameters must be a single statement")
	}
	for _, query := range queries {
		request := appendValue(nil, bindByNumber(query))
		for _, arg := range args {
			if arg.Name != "" {
				return nil, fmt.Errorf("sqlite: pass the parameter %q by position", arg.Name)
			}
			request = appendValue(request, arg.Value)
		}
		reply, err := c.exchange(ctx, request)
		if err != nil {
			return nil, err
		}
		if last, err = parseResult(reply); err != nil {
			return nil, err
		}
	}
	return last, nil
}

// exchange waits for the node's reply while other goroutines run.
func (c *conn) exchange(ctx context.Context, request []byte) ([]byte, error) {
	if c.isBroken {
		return nil, driver.ErrBadConn
	}
	fd := nodeExecute(c.handle, &request[0], uint32(len(request)))
	if fd < 0 {
		return nil, syscall.Errno(-fd)
	}
	file := os.NewFile(uintptr(fd), "sqlite")
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.Close() })()
	reply, err := io.ReadAll(file)
	if c.isBroken = err != nil; c.isBroken {
		return nil, cmp.Or(ctx.Err(), err)
	}
	return reply, nil
}

// statement is only text: the node keeps its own cache of prepared statements.
type statement struct {
	conn  *conn
	query string
}

func (statement) Close() error  { return nil }
func (statement) NumInput() int { return -1 }

// Package sql calls the methods with a context instead of these two and Begin.
func (statement) Exec([]driver.Value) (driver.Result, error) { return nil, errors.ErrUnsupported }
func (statement) Query([]driver.Value) (driver.Rows, error)  { return nil, errors.ErrUnsupported }

func (s statement) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.run(ctx, s.query, args)
}

func (s statement) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.run(ctx, s.query, args)
}
