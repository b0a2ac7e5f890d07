package sqlite

import (
	"context"
	"database/sql/driver"
	"errors"
	"strings"
)

// Schema is a database of a connection, such as "main".
type Schema struct {
	Conn *Conn
	Name string
}

// Backup copies one database over another.
type Backup struct {
	from, to Schema
	pages    int
	isDone   bool
}

// NewBackup copies nothing yet.
func NewBackup(from, to Schema) (*Backup, error) {
	switch {
	case !from.Conn.hasCommands:
		return nil, errors.New("sqlite: the backup API " + needsNewAgent)
	case from.Conn == to.Conn:
		return nil, to.Conn.source.dialect.NewError(codeError, "source and destination must be distinct")
	case to.Conn.source.isReadOnly:
		return nil, to.Conn.source.dialect.NewError(codeReadOnly, "attempt to write a readonly database")
	case from.Name != "main" && to.Name != "main":
		return nil, errors.New(`sqlite: the source or the destination of a backup must be "main"`)
	}
	return &Backup{from: from, to: to}, nil
}

// Step copies all pages, or only counts them if the argument is 0.
func (b *Backup) Step(pages int) (isDone bool, err error) {
	if b.isDone {
		return true, nil
	} else if pages == 0 {
		b.pages, err = b.from.Conn.pageCount(context.Background(), b.from.Name)
		return false, err
	}
	command, own, other := "BACKUP", b.from, b.to
	if b.to.Name != "main" {
		command, own, other = "RESTORE", b.to, b.from
	}
	copied, err := own.Conn.execute(context.Background(), command, []driver.NamedValue{{Value: own.Name}, {Value: other.Conn.source.name}})
	if err == nil {
		b.pages, b.isDone = int(copied.changes), true
	}
	return b.isDone, err
}

// PageCount returns the source's pages at the last step.
func (b *Backup) PageCount() int { return b.pages }

// Remaining returns the pages that the last step has left.
func (b *Backup) Remaining() int {
	if b.isDone {
		return 0
	}
	return b.pages
}

func (c *Conn) pageCount(ctx context.Context, schema string) (int, error) {
	count, err := c.execute(ctx, `PRAGMA "`+strings.ReplaceAll(schema, `"`, `""`)+`".page_count`, nil)
	if err != nil {
		return 0, err
	}
	return int(count.value().(int64)), nil
}
