package sqlite

import (
	"context"
	"database/sql/driver"
	"dhow/node"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

//go:wasmimport dhow_v1 sqlite_execute
func nodeExecute(handle uint32, request *byte, length uint32) int32

//go:wasmimport dhow_v1 sqlite_close
func nodeClose(handle uint32)

// parametersMax is SQLite's limit for a statement.
const parametersMax = 32766

// interruptInterval is the pause between attempts to interrupt a statement, which may not have started yet.
const interruptInterval = 5 * time.Millisecond

// SQLite's result codes.
const (
	codeError    = 1
	codeReadOnly = 8
	codeCantOpen = 14
)

const needsNewAgent = "needs Dhow 0.6 or later on the Pod's node"

var namesFile = regexp.MustCompile(`(?is)^(?:[\s;]|--[^\n]*|/\*.*?\*/)*(?:ATTACH|VACUUM)\b`)

// Conn is a connection to the node's SQLite.
type Conn struct {
	source *Source
	handle uint32
	// hasCommands is set if the node has cursors, interrupts and backups. Agents of 0.5 do not.
	hasCommands bool
	lastCursor  uint32
	// isBroken is set when a reply is abandoned or a rollback fails. Closing then rolls back.
	isBroken, isClosed bool
}

// ResetSession lets database/sql keep the connection of a canceled transaction.
func (c *Conn) ResetSession(context.Context) error { return nil }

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
	return c.QueryContext(context.Background(), query, byPosition(args))
}

func (c *Conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.run(ctx, query, args)
}

func (c *Conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.runWith(ctx, query, args, c.declare)
}

func byPosition(values []driver.Value) (args []driver.NamedValue) {
	for i, value := range values {
		args = append(args, driver.NamedValue{Ordinal: i + 1, Value: value})
	}
	return args
}

// run executes a script, and returns the result of its last statement.
func (c *Conn) run(ctx context.Context, script string, args []driver.NamedValue) (*rows, error) {
	return c.runWith(ctx, script, args, c.execute)
}

// executor runs one statement. It returns nil if the text has only comments.
type executor func(context.Context, string, []driver.NamedValue) (*rows, error)

func (c *Conn) runWith(ctx context.Context, script string, args []driver.NamedValue, executeLast executor) (*rows, error) {
	last, statements, execute := &rows{result: &result{}}, split(script), c.execute
	for i, query := range statements {
		if i == len(statements)-1 {
			execute = executeLast
		}
		if err := c.sendDirectory(ctx, query); err != nil {
			return nil, err
		}
		values, err := c.bind(query, args)
		if err != nil {
			return nil, err
		}
		if c.source.dialect.IsMattn && !slices.ContainsFunc(args, isNamed) {
			args = args[len(values):]
		}
		if next, err := execute(ctx, query, values); err != nil {
			return nil, err
		} else if next != nil {
			last = next
		}
	}
	return last, nil
}

// sendDirectory gives the node the working directory, if the statement may name a file.
func (c *Conn) sendDirectory(ctx context.Context, query string) error {
	if !c.hasCommands || !namesFile.MatchString(query) {
		return nil
	}
	directory, err := os.Getwd()
	if err == nil {
		_, err = c.execute(ctx, "CHDIR", []driver.NamedValue{{Value: directory}})
	}
	return err
}

func isNamed(arg driver.NamedValue) bool { return arg.Name != "" }

// bind returns the argument for each parameter of a statement.
func (c *Conn) bind(query string, args []driver.NamedValue) ([]driver.NamedValue, error) {
	if strings.Count(query, "?") == len(args) && !strings.ContainsAny(query, "$:@'") {
		return args, nil
	}
	var values []driver.NamedValue
	names := parameters(query)
	for position, name := range names {
		if number, err := strconv.Atoi(strings.TrimPrefix(name, "$")); err == nil && !c.source.dialect.IsMattn {
			position = number - 1
		}
		if at := slices.IndexFunc(args, func(arg driver.NamedValue) bool { return name != "" && arg.Name == name[1:] }); at >= 0 {
			position = at
		} else if position >= len(args) && c.source.dialect.IsMattn {
			return nil, fmt.Errorf("not enough args to execute query: want %d got %d", len(names), len(args))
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

// execute is the executor that reads a whole result.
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
	reply, err := c.await(ctx, c.send(request))
	if c.isBroken = err != nil; c.isBroken {
		return nil, err
	}
	if reply[0] != tagText {
		return c.parseRows(reply)
	} else if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	failure := result{unread: reply}
	message := failure.value().(string)
	if message == "the statement is empty" {
		return nil, nil
	}
	return nil, c.source.dialect.NewError(int(failure.value().(int64)), message)
}

func (c *Conn) send(request []byte) int32 {
	return nodeExecute(c.handle, &request[0], uint32(len(request)))
}

// await reads a statement's reply, and interrupts the statement if the context ends first.
func (c *Conn) await(ctx context.Context, reply int32) ([]byte, error) {
	if !c.hasCommands || ctx.Done() == nil {
		return node.Reply(ctx, reply)
	}
	replied, stopped := make(chan struct{}), make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		for {
			node.Reply(context.Background(), c.send(appendValue(nil, "INTERRUPT")))
			select {
			case <-replied:
				return
			case <-time.After(interruptInterval):
			}
		}
	})
	defer func() {
		// A late interrupt must not reach the next statement.
		if close(replied); !stop() {
			<-stopped
		}
	}()
	return node.Reply(context.Background(), reply)
}

type transaction struct{ conn *Conn }

// Commit rolls back after a failure, because database/sql takes the transaction for ended.
func (t transaction) Commit() error {
	_, err := t.conn.execute(context.Background(), "COMMIT", nil)
	if err != nil {
		t.Rollback()
	}
	return err
}

func (t transaction) Rollback() error {
	_, err := t.conn.execute(context.Background(), "ROLLBACK", nil)
	// SQLite itself ends the transaction after some errors, such as an interrupted write.
	t.conn.isBroken = err != nil && !strings.Contains(err.Error(), "no transaction is active")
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
	return s.conn.QueryContext(ctx, s.query, args)
}
