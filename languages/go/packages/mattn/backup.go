package sqlite3

import node "dhow/sqlite"

// SQLiteBackup copies one database over another.
type SQLiteBackup struct{ *node.Backup }

// Backup prepares to overwrite this connection's database `to` with the source's database `from`.
func (c *SQLiteConn) Backup(to string, source *SQLiteConn, from string) (*SQLiteBackup, error) {
	backup, err := node.NewBackup(node.Schema{Conn: source.Conn, Name: from}, node.Schema{Conn: c.Conn, Name: to})
	if err != nil {
		return nil, err
	}
	return &SQLiteBackup{backup}, nil
}

// Step reports whether the copy is complete. A locked database is no error, and the caller tries again.
func (b *SQLiteBackup) Step(pages int) (bool, error) {
	isDone, err := b.Backup.Step(pages)
	if failure, _ := err.(Error); failure.Code == ErrBusy || failure.Code == ErrLocked {
		err = nil
	}
	return isDone, err
}

func (*SQLiteBackup) Finish() error { return nil }
func (*SQLiteBackup) Close() error  { return nil }
