package sqlite

import (
	"context"
	"database/sql/driver"
	"fmt"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Dialect holds the differences between the drivers that this one replaces.
type Dialect struct {
	// NewError converts SQLite's extended result code and message.
	NewError func(code int, message string) error
	// IsMattn selects the conversions of mattn/go-sqlite3 instead of those of modernc.org/sqlite.
	IsMattn bool
	// WritesGoTimes stores a time as time.Time.String prints it, unless the source selects a format.
	WritesGoTimes bool
}

// pragmas are the options of a data source name that set a pragma, with its name.
var pragmas = map[string]string{
	"_auto_vacuum": "auto_vacuum", "_vacuum": "auto_vacuum",
	"_busy_timeout": "busy_timeout", "_timeout": "busy_timeout",
	"_cache_size":          "cache_size",
	"_case_sensitive_like": "case_sensitive_like", "_cslike": "case_sensitive_like",
	"_defer_foreign_keys": "defer_foreign_keys", "_defer_fk": "defer_foreign_keys",
	"_foreign_keys": "foreign_keys", "_fk": "foreign_keys",
	"_ignore_check_constraints": "ignore_check_constraints",
	"_journal_mode":             "journal_mode", "_journal": "journal_mode",
	"_locking_mode": "locking_mode", "_locking": "locking_mode",
	"_query_only":         "query_only",
	"_recursive_triggers": "recursive_triggers", "_rt": "recursive_triggers",
	"_secure_delete": "secure_delete",
	"_synchronous":   "synchronous", "_sync": "synchronous",
	"_writable_schema": "writable_schema",
}

// unsupported are the options that would change what is stored or read. As in the drivers, unknown ones are ignored.
var unsupported = []string{"_auth", "_auth_user", "_time_integer_format", "_texttotime", "_timezone", "vfs"}

var memoryDatabases atomic.Int64

// Source is a parsed data source name.
type Source struct {
	dialect Dialect
	// name is the node's name for the database.
	name     string
	setup    []string
	begin    string
	location *time.Location
	// readsUnixTimes converts an integer in a column of times.
	readsUnixTimes bool
	// These come from the mode of a URI.
	mustExist, isReadOnly bool
}

// Parse reads a data source name: a path or a "file:" URI, with options after a question mark.
func (dialect Dialect) Parse(text string) (*Source, error) {
	name, query, _ := strings.Cut(text, "?")
	options, err := url.ParseQuery(query)
	if err != nil {
		return nil, fmt.Errorf("sqlite: the options of %q: %w", name, err)
	}
	path, isURI := strings.CutPrefix(name, "file:")
	if isURI {
		if name, err = url.PathUnescape(path); err != nil {
			return nil, fmt.Errorf("sqlite: %w", err)
		}
	}
	switch {
	case name == "" || name == ":memory:" || options.Get("mode") == "memory":
		if name = ":memory:" + name; options.Get("cache") != "shared" {
			name += fmt.Sprint("#", memoryDatabases.Add(1))
		}
	case name != "default":
		if name, err = filepath.Abs(name); err != nil {
			return nil, err
		}
	}
	s := &Source{dialect: dialect, name: name, begin: "BEGIN " + options.Get("_txlock")}
	for _, option := range slices.Sorted(maps.Keys(options)) {
		if slices.Contains(unsupported, option) {
			return nil, fmt.Errorf("sqlite: the node's SQLite does not support the option %s", option)
		} else if pragma, value := pragmas[option], options.Get(option); pragma != "" && value != "" {
			s.setup = append(s.setup, pragma+" = "+value)
		}
	}
	s.setup = append(s.setup, options["_pragma"]...)
	if mode := options.Get("mode"); isURI {
		if !slices.Contains([]string{"", "ro", "rw", "rwc", "memory"}, mode) {
			return nil, fmt.Errorf("sqlite: no such access mode: %s", mode)
		}
		s.mustExist, s.isReadOnly = mode == "ro" || mode == "rw", mode == "ro"
	}
	if !slices.Contains([]string{"", "deferred", "immediate", "exclusive"}, strings.ToLower(options.Get("_txlock"))) {
		return nil, fmt.Errorf("sqlite: invalid _txlock: %s", options.Get("_txlock"))
	}
	if options.Get("mode") == "ro" {
		s.setup = append(s.setup, "query_only = ON")
	}
	if format := options.Get("_time_format"); format == "sqlite" {
		s.dialect.WritesGoTimes = false
	} else if format != "" {
		return nil, fmt.Errorf("sqlite: the node's SQLite supports only _time_format=sqlite, not %q", format)
	}
	s.readsUnixTimes = dialect.IsMattn || slices.Contains([]string{"1", "true"}, options.Get("_inttotime"))
	if zone := options.Get("_loc"); dialect.IsMattn && strings.EqualFold(zone, "auto") {
		s.location = time.Local
	} else if dialect.IsMattn && zone != "" {
		s.location, err = time.LoadLocation(zone)
	}
	return s, err
}

// Connector is a driver.Connector. Its connections share one database, also if that is ":memory:".
type Connector struct {
	Owner driver.Driver
	Open  func(context.Context) (driver.Conn, error)
}

func (c Connector) Connect(ctx context.Context) (driver.Conn, error) { return c.Open(ctx) }
func (c Connector) Driver() driver.Driver                            { return c.Owner }
