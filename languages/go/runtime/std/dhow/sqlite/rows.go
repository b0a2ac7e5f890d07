package sqlite

import (
	"context"
	"database/sql/driver"
	"strconv"
	"strings"
	"time"
)

// rows reads a result in batches, and converts its values by the declared types of their columns.
type rows struct {
	*result
	conn  *Conn
	types []string
	// cursor is the number under which the node has further batches, or empty. ctx is that of its query.
	cursor string
	ctx    context.Context
}

// declare is the executor that reads only the first batch.
func (c *Conn) declare(ctx context.Context, query string, args []driver.NamedValue) (*rows, error) {
	if !c.hasCommands {
		return c.execute(ctx, query, args)
	}
	c.lastCursor++
	cursor := strconv.FormatUint(uint64(c.lastCursor), 10)
	r, err := c.execute(ctx, "DECLARE "+cursor+" CURSOR FOR "+query, args)
	if r != nil && r.changes != 0 {
		r.cursor, r.ctx = cursor, ctx
	}
	return r, err
}

func (c *Conn) parseRows(reply []byte) (*rows, error) {
	parsed, err := parseResult(reply)
	if err != nil {
		return nil, err
	}
	r := &rows{result: parsed, conn: c}
	for range parsed.columns {
		r.types = append(r.types, strings.ToUpper(parsed.value().(string)))
	}
	return r, nil
}

func (r *rows) ColumnTypeDatabaseTypeName(column int) string { return r.types[column] }

func (r *rows) Close() error {
	if r.cursor != "" {
		// This fails only if the cursor or its connection has ended already.
		r.conn.execute(context.Background(), "CLOSE "+r.cursor, nil)
		r.cursor = ""
	}
	return nil
}

func (r *rows) Next(row []driver.Value) error {
	for len(r.unread) == 0 && r.cursor != "" {
		batch, err := r.conn.execute(r.ctx, "FETCH "+r.cursor, nil)
		if err != nil {
			return err
		}
		if r.unread = batch.unread; batch.changes == 0 {
			r.cursor = ""
		}
	}
	if err := r.result.Next(row); err != nil {
		return err
	}
	for i, declared := range r.types {
		switch declared {
		case "DATE", "DATETIME", "TIMESTAMP":
			row[i] = r.conn.source.toTime(row[i])
		case "BOOLEAN":
			if number, isInteger := row[i].(int64); isInteger && r.conn.source.dialect.IsMattn {
				row[i] = number > 0
			}
		}
	}
	return nil
}

// toTime returns the value itself if it is not a time.
func (s *Source) toTime(value driver.Value) driver.Value {
	var moment time.Time
	isTime := false
	switch value := value.(type) {
	case string:
		// mattn/go-sqlite3 returns the zero time for other text.
		moment, isTime = parseTime(value)
		isTime = isTime || s.dialect.IsMattn
	case int64:
		// A number of 13 digits counts milliseconds.
		if moment, isTime = time.Unix(value, 0).UTC(), s.readsUnixTimes; max(value, -value) > 1e12 {
			moment = time.UnixMilli(value).UTC()
		}
	}
	if !isTime {
		return value
	} else if s.location != nil {
		return moment.In(s.location)
	}
	return moment
}

// parseTime reads the formats of SQLite's date functions, and that of time.Time.String.
func parseTime(text string) (time.Time, bool) {
	text, _, _ = strings.Cut(text, " m=")
	if date := len(time.DateOnly); len(text) > date && text[date] == 'T' {
		text = text[:date] + " " + text[date+1:]
	}
	// When parsing, a fraction may follow the seconds of any layout.
	const minutes, seconds = "2006-01-02 15:04", time.DateTime
	for _, layout := range []string{seconds + "Z07:00", seconds, seconds + " -0700 MST", seconds + " -0700 -0700", minutes, minutes + "Z07:00", time.DateOnly, time.DateOnly + "Z"} {
		if moment, err := time.Parse(layout, text); err == nil {
			return moment, true
		}
	}
	return time.Time{}, false
}
