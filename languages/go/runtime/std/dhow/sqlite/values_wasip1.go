// Part of Dhow's adapter: `dhow refresh` replaces this file.

package sqlite

import (
	"database/sql/driver"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"time"
)

// A value is one of these tags and eight bytes: a number, or the length of the content that follows.
const (
	tagNull = iota
	tagInteger
	tagReal
	tagText
	tagBlob
)

// timeLayout is a format that SQLite's date functions read.
const timeLayout = "2006-01-02 15:04:05.999999999-07:00"

func appendValue(to []byte, value driver.Value) []byte {
	head := func(tag byte, word uint64) []byte { return binary.LittleEndian.AppendUint64(append(to, tag), word) }
	switch value := value.(type) {
	case int64:
		return head(tagInteger, uint64(value))
	case float64:
		return head(tagReal, math.Float64bits(value))
	case string:
		return append(head(tagText, uint64(len(value))), value...)
	case time.Time:
		return appendValue(to, value.Format(timeLayout))
	case bool:
		if value {
			return head(tagInteger, 1)
		}
		return head(tagInteger, 0)
	case []byte:
		if value == nil {
			return head(tagNull, 0)
		}
		return append(head(tagBlob, uint64(len(value))), value...)
	case nil:
		return head(tagNull, 0)
	}
	// The node rejects this tag.
	return head(math.MaxUint8, 0)
}

// result is both a driver.Result and driver.Rows.
type result struct {
	changes, lastID int64
	columns         []string
	unread          []byte
}

func parseResult(reply []byte) (*result, error) {
	r := &result{unread: reply}
	if reply[0] == tagText {
		return nil, errors.New("sqlite: " + r.value().(string))
	}
	r.changes, r.lastID = r.value().(int64), r.value().(int64)
	for range r.value().(int64) {
		r.columns = append(r.columns, r.value().(string))
	}
	return r, nil
}

func (r *result) LastInsertId() (int64, error) { return r.lastID, nil }
func (r *result) RowsAffected() (int64, error) { return r.changes, nil }
func (r *result) Columns() []string            { return r.columns }
func (r *result) Close() error                 { return nil }

func (r *result) Next(row []driver.Value) error {
	if len(r.unread) == 0 {
		return io.EOF
	}
	for i := range row {
		row[i] = r.value()
	}
	return nil
}

func (r *result) value() driver.Value {
	tag, word := r.take(1)[0], binary.LittleEndian.Uint64(r.take(8))
	switch tag {
	case tagInteger:
		return int64(word)
	case tagReal:
		return math.Float64frombits(word)
	case tagText:
		return string(r.take(word))
	case tagBlob:
		return r.take(word)
	}
	return nil
}

func (r *result) take(length uint64) (taken []byte) {
	taken, r.unread = r.unread[:length:length], r.unread[length:]
	return taken
}
