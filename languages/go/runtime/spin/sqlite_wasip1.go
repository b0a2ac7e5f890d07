// Part of Dhow's adapter: `dhow refresh` replaces this file.

package spin

import (
	"errors"
	"fmt"
	"math"
)

// A value has four words: one of these tags, padding, and a number or an address and a length.
const (
	tagInteger = iota
	tagReal
	tagText
	tagBlob
	tagNull
)

// The failure after these has a text of its own.
var sqliteFailures = []string{"no such database", "access denied", "invalid connection", "the database is full"}

//go:wasmimport sqlite open
func sqliteOpen(label, labelLen, result uint32)

//go:wasmimport sqlite execute
func sqliteExecute(connection, statement, statementLen, values, valuesLen, result uint32)

// Database is a connection. It closes when the handler returns.
type Database struct{ connection uint32 }

// OpenDatabase opens one of the component's sqlite_databases.
func OpenDatabase(label string) (Database, error) {
	suspendGC()
	defer resumeGC()
	result := resultArea()
	address, length := storeText(label)
	sqliteOpen(address, length, result)
	words := loadWords(result, 4)
	return Database{words[1]}, sqliteError(words)
}

// Execute runs one statement and returns its rows. A value is an int64, a float64, a string, a []byte or nil.
func (db Database) Execute(statement string, parameters ...any) ([][]any, error) {
	suspendGC()
	defer resumeGC()
	var values []uint32
	for _, parameter := range parameters {
		value := storeValue(parameter)
		if value == nil {
			return nil, fmt.Errorf("sqlite: a parameter has the unsupported type %T", parameter)
		}
		values = append(values, value...)
	}
	result := resultArea()
	address, length := storeText(statement)
	sqliteExecute(db.connection, address, length, storeWords(values...), uint32(len(parameters)), result)
	// The words are: failed, columns, their number, rows, their number.
	words := loadWords(result, 5)
	if err := sqliteError(words); err != nil {
		return nil, err
	}
	var rows [][]any
	for lists := loadWords(words[3], 2*words[4]); len(lists) > 0; lists = lists[2:] {
		var row []any
		for values := loadWords(lists[0], 4*lists[1]); len(values) > 0; values = values[4:] {
			row = append(row, loadValue(values))
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func sqliteError(result []uint32) error {
	switch {
	case result[0] == 0:
		return nil
	case int(result[1]) < len(sqliteFailures):
		return errors.New("sqlite: " + sqliteFailures[result[1]])
	}
	return errors.New("sqlite: " + string(load(result[2], result[3])))
}

func storeValue(value any) []uint32 {
	number := func(tag uint32, bits uint64) []uint32 { return []uint32{tag, 0, uint32(bits), uint32(bits >> 32)} }
	switch value := value.(type) {
	case int64:
		return number(tagInteger, uint64(value))
	case float64:
		return number(tagReal, math.Float64bits(value))
	case string:
		return []uint32{tagText, 0, store([]byte(value)), uint32(len(value))}
	case []byte:
		return []uint32{tagBlob, 0, store(value), uint32(len(value))}
	case nil:
		return number(tagNull, 0)
	}
	return nil
}

func loadValue(words []uint32) any {
	switch bits := uint64(words[2]) | uint64(words[3])<<32; words[0] {
	case tagInteger:
		return int64(bits)
	case tagReal:
		return math.Float64frombits(bits)
	case tagText:
		return string(load(words[2], words[3]))
	case tagBlob:
		return load(words[2], words[3])
	}
	return nil
}
