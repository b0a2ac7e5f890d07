package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

//go:wasmimport dhow_v1 sqlite_connect
func nodeConnect(name string) uint32

// Connect opens the database.
func (s *Source) Connect(ctx context.Context) (*Conn, error) {
	if s.isMissing(ctx) {
		return nil, s.missing()
	}
	c := &Conn{source: s, handle: nodeConnect(s.name)}
	if err := c.setUp(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// isMissing reports whether the node would create a file or a folder that SQLite does not.
func (s *Source) isMissing(ctx context.Context) bool {
	needed := s.name
	if !s.mustExist {
		needed = filepath.Dir(s.name)
	}
	// Outside all mounts, the volume "default" may store a database that has no folder.
	if !filepath.IsAbs(s.name) || !s.mustExist && !syscall.IsInMount(needed) {
		return false
	} else if _, err := os.Stat(needed); err == nil || !s.mustExist && !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	// Only the node finds a database that is still where 0.5 stored it.
	code := 0
	dialect := Dialect{NewError: func(extended int, message string) error {
		code = extended & 0xff
		return errors.New(message)
	}}
	probe := &Conn{source: &Source{dialect: dialect}, handle: nodeConnect(":memory:")}
	defer probe.Close()
	path := strings.ReplaceAll((&url.URL{Path: s.name}).EscapedPath(), "'", "%27")
	_, err := probe.execute(ctx, "ATTACH 'file:"+path+"?mode=rw' AS probe", nil)
	return err != nil && code == codeCantOpen
}

func (s *Source) missing() error {
	return s.dialect.NewError(codeCantOpen, "unable to open database file: no such file or directory: "+s.name)
}

func (c *Conn) setUp(ctx context.Context) error {
	_, err := c.execute(ctx, "DECLARE 0 CURSOR FOR SELECT 1", nil)
	if c.hasCommands = err == nil; err != nil && strings.Contains(err.Error(), `"DECLARE": syntax error`) {
		err = c.setUpOnOldAgent(ctx)
	}
	for _, pragma := range c.source.setup {
		if err == nil {
			_, err = c.run(ctx, "PRAGMA "+pragma, nil)
		}
	}
	return err
}

// setUpOnOldAgent handles an agent of 0.5, which keeps no file at the path and starts with foreign keys on.
func (c *Conn) setUpOnOldAgent(ctx context.Context) error {
	if name := c.source.name; filepath.IsAbs(name) {
		if file, err := os.Stat(name); err == nil && file.Size() > 0 {
			return fmt.Errorf("sqlite: opening the existing file %s %s", name, needsNewAgent)
		} else if c.source.mustExist {
			if pages, err := c.pageCount(ctx, "main"); err != nil {
				return err
			} else if pages == 0 {
				return c.source.missing()
			}
		}
	}
	_, err := c.execute(ctx, "PRAGMA foreign_keys = OFF", nil)
	return err
}
