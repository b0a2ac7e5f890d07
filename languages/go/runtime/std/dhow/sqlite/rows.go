package sqlite

import (
	"database/sql/driver"
	"strings"
	"time"
)

// rows converts the values of a result by the declared types of their columns.
type rows struct {
	*result
	source *Source
	types  []string
}

func (s *Source) parseRows(reply []byte) (*rows, error) {
	parsed, err := parseResult(reply)
	if err != nil {
		return nil, err
	}
	r := &rows{result: parsed, source: s}
	for range parsed.columns {
		r.types = append(r.types, strings.ToUpper(parsed.value().(string)))
	}
	return r, nil
}

func (r *rows) ColumnTypeDatabaseTypeName(column int) string { return r.types[column] }

func (r *rows) Next(row []driver.Value) error {
	if err := r.result.Next(row); err != nil {
		return err
	}
	for i, declared := range r.types {
		switch declared {
		case "DATE", "DATETIME", "TIMESTAMP":
			row[i] = r.source.toTime(row[i])
		case "BOOLEAN":
			if number, isInteger := row[i].(int64); isInteger && r.source.dialect.IsMattn {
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
		moment, isTime = parseTime(value)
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
	for _, layout := range []string{seconds + "Z07:00", seconds, seconds + " -0700 MST", seconds + " -0700 -0700", minutes, minutes + "Z07:00", time.DateOnly} {
		if moment, err := time.Parse(layout, text); err == nil {
			return moment, true
		}
	}
	return time.Time{}, false
}
