package sqlite

import (
	"database/sql/driver"
	node "dhow/sqlite"
)

// Backup copies one database over another.
type Backup struct {
	*node.Backup
	// other is the connection that the backup has opened.
	other *conn
}

// NewBackup prepares to overwrite the named database with this one.
func (c *conn) NewBackup(name string) (*Backup, error) {
	return newBackup(name, func(other node.Schema) (*node.Backup, error) { return node.NewBackup(c.main(), other) })
}

// NewRestore prepares to overwrite this database with the named one.
func (c *conn) NewRestore(name string) (*Backup, error) {
	return newBackup(name, func(other node.Schema) (*node.Backup, error) { return node.NewBackup(other, c.main()) })
}

func (c *conn) main() node.Schema { return node.Schema{Conn: c.Conn, Name: "main"} }

func newBackup(name string, prepare func(node.Schema) (*node.Backup, error)) (*Backup, error) {
	opened, err := new(Driver).Open(name)
	if err != nil {
		return nil, err
	}
	other := opened.(*conn)
	backup, err := prepare(other.main())
	if err != nil {
		other.Close()
		return nil, err
	}
	return &Backup{backup, other}, nil
}

// Step reports whether pages remain.
func (b *Backup) Step(pages int32) (bool, error) {
	isDone, err := b.Backup.Step(int(pages))
	return !isDone && err == nil, err
}

// Finish closes the named database.
func (b *Backup) Finish() error { return b.other.Close() }

// Commit returns the connection to the named database, which the caller must close.
func (b *Backup) Commit() (driver.Conn, error) { return b.other, nil }
