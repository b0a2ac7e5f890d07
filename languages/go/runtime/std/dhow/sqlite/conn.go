package sqlite

import (
	"context"
	"database/sql/driver"
	"dhow/node"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

//go:wasmimport dhow_v1 sqlite_connect
func nodeConnect(name string) uint32

//go:wasmimport dhow_v1 sqlite_execute
func nodeExecute(handle uint32, request *byte, length uint32) int32

//go:wasmimport dhow_v1 sqlite_close
func nodeClose(handle uint32)

// parametersMax is SQLite's limit for a statement.
const parametersMax = 32766

// Conn is a connection to the node's SQLite.
type Conn struct {
	source *Source
	handle uint32
	// isBroken is set when a statement is canceled or a commit fails. Closing then rolls back.
	isBroken, isClosed bool
}

// Connect returns a *Conn.
func (s *Source) Connect(ctx context.Context) (driver.Conn, error) {
	c := &Conn{source: s, handle: nodeConnect(s.name)}
	for _, pragma := range s.setup {
		if _, err := c.run(ctx, "PRAGMA "+pragma, nil); err != nil {
			c.Close()
			return nil, err
		}
	}
	// The node has made this check for a volume, with a more exact message.
	if file, err := os.Stat(s.name); filepath.IsAbs(s.name) && err == nil && file.Size() > 0 {
		c.Close()
		return nil, fmt.Errorf("sqlite: the node cannot open the plain file %s; copy it to a volume, and use that path", s.name)
	}
	return c, nil
}

func (c *Conn) IsValid() bool                             { return !c.isBroken }
func (c *Conn) Prepare(query string) (driver.Stmt, error) { return statement{c, query}, nil }

func (c *Conn) Close() error {
	if !c.isClosed {
		nodeClose(c.handle)
	}
	c.isBroken, c.isClosed = true, true
	return nil
}

func (c *Conn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *Conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	begin := c.source.begin
	if options.ReadOnly {
		begin = "BEGIN"
	}
	_, err := c.run(ctx, begin, nil)
	return transaction{c}, err
}

func (c *Conn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return c.run(context.Background(), query, byPosition(args))
}

func (c *Conn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return c.run(context.Background(), query, byPosition(args))
}

func (c *Conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.run(ctx, query, args)
}

func (c *Conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.run(ctx, query, args)
}

func byPosition(values []driver.Value) (args []driver.NamedValue) {
	for i, value := range values {
		args = append(args, driver.NamedValue{Ordinal: i + 1, Value: value})
	}
	return args
}

// run executes a script, and returns the result of its last statement.
func (c *Conn) run(ctx context.Context, script string, args []driver.NamedValue) (*rows, error) {
	last := &rows{result: &result{}}
	for _, query := range split(script) {
		values, err := c.bind(query, args)
		if err != nil {
			return nil, err
		}
		if c.source.dialect.IsMattn && !slices.ContainsFunc(args, isNamed) {
			args = args[len(values):]
		}
		if next, err := c.execute(ctx, query, values); err != nil {
			return nil, err
		} else if next != nil {
			last = next
		}
	}
	return last, nil
}

func isNamed(arg driver.NamedValue) bool { return arg.Name != "" }

// bind returns the argument for each parameter of a statement.
func (c *Conn) bind(query string, args []driver.NamedValue) ([]driver.NamedValue, error) {
	if strings.Count(query, "?") == len(args) && !strings.ContainsAny(query, "$:@'") {
		return args, nil
	}
	var values []driver.NamedValue
	for position, name := range parameters(query) {
		if number, err := strconv.Atoi(strings.TrimPrefix(name, "$")); err == nil && !c.source.dialect.IsMattn {
			position = number - 1
		}
		if at := slices.IndexFunc(args, func(arg driver.NamedValue) bool { return name != "" && arg.Name == name[1:] }); at >= 0 {
			position = at
		} else if position < 0 || position >= len(args) || isNamed(args[position]) {
			return nil, fmt.Errorf("sqlite: no argument for parameter %d %s", position+1, name)
		}
		values = append(values, args[position])
	}
	return values, nil
}

// parameters returns the names of a statement's parameters in SQLite's order. One without a name is empty.
func parameters(query string) (names []string) {
	if !strings.ContainsAny(query, "?$:@") {
		return nil
	}
	spans := token.FindAllStringIndex(query, -1)
	for i, span := range spans {
		word := query[span[0]:span[1]]
		if strings.Contains("?:@", word) && i+1 < len(spans) && spans[i+1][0] == span[1] {
			if next := query[span[1]:spans[i+1][1]]; word != "?" || next[0] >= '0' && next[0] <= '9' {
				word += next
			}
		}
		switch number, _ := strconv.Atoi(word[1:]); {
		case word == "?":
			names = append(names, "")
		case word[0] == '?':
			names = append(names, make([]string, max(0, min(number, parametersMax)-len(names)))...)
		case strings.Contains("$:@", word[:1]) && !slices.Contains(names, word):
			names = append(names, word)
		}
	}
	return names
}

// execute runs one statement. It returns nil if the text has only comments.
func (c *Conn) execute(ctx context.Context, query string, args []driver.NamedValue) (*rows, error) {
	if c.isBroken {
		return nil, driver.ErrBadConn
	} else if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	request := appendValue(nil, query)
	for _, arg := range args {
		if moment, isTime := arg.Value.(time.Time); isTime && c.source.dialect.WritesGoTimes {
			arg.Value = moment.String()
		}
		request = appendValue(request, arg.Value)
	}
	reply, err := node.Reply(ctx, nodeExecute(c.handle, &request[0], uint32(len(request))))
	if c.isBroken = err != nil; c.isBroken {
		return nil, err
	}
	if reply[0] != tagText {
		return c.source.parseRows(reply)
	}
	failure := result{unread: reply}
	message := failure.value().(string)
	if message == "the statement is empty" {
		return nil, nil
	}
	return nil, c.source.dialect.NewError(int(failure.value().(int64)), message)
}

type transaction struct{ conn *Conn }

func (t transaction) Commit() error   { return t.end("COMMIT") }
func (t transaction) Rollback() error { return t.end("ROLLBACK") }

func (t transaction) end(query string) error {
	_, err := t.conn.run(context.Background(), query, nil)
	t.conn.isBroken = err != nil
	return err
}

// statement is only text: the node keeps its own cache of prepared statements.
type statement struct {
	conn  *Conn
	query string
}

func (statement) Close() error  { return nil }
func (statement) NumInput() int { return -1 }

func (s statement) Exec(args []driver.Value) (driver.Result, error) {
	return s.conn.Exec(s.query, args)
}
func (s statement) Query(args []driver.Value) (driver.Rows, error) {
	return s.conn.Query(s.query, args)
}

func (s statement) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.run(ctx, s.query, args)
}

func (s statement) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.run(ctx, s.query, args)
}
