package main

import (
	"encoding/json"
	"fmt"
	"strings"

	"example.com/{{name}}/internal/spin"
)

// A batch ends with the reading that reaches this size.
const batchBytes = 64 << 10

const (
	createSQL = `CREATE TABLE IF NOT EXISTS outbox
		(position INTEGER PRIMARY KEY, id TEXT NOT NULL, json TEXT NOT NULL)`
	usedBytesSQL = `SELECT (page_count - freelist_count) * page_size
		FROM pragma_page_count, pragma_freelist_count, pragma_page_size`
	insertSQL = `INSERT INTO outbox (id, json) VALUES (?, ?)`
	nextSQL   = `SELECT position, id, json FROM outbox WHERE position > ? ORDER BY position LIMIT 32`
	// Runs can overlap and positions are reused, so a position alone may name an unsent reading.
	deleteSQL = `DELETE FROM outbox WHERE position <= ? AND id IN (SELECT value FROM json_each(?))`
)

// outbox is the queue of readings that the receiver has not confirmed, in the node's SQLite.
type outbox struct{ db spin.Database }

// batch has the readings of one request.
type batch struct {
	lastPosition int64
	ids, objects []string
	hasMore      bool
}

func (b batch) body() []byte {
	return []byte("[" + strings.Join(b.objects, ",") + "]")
}

func openOutbox() (outbox, error) {
	db, err := spin.OpenDatabase("outbox")
	if err == nil {
		_, err = db.Execute(createSQL)
	}
	return outbox{db}, err
}

// add returns when the reading is on the disk. A full outbox refuses it and drops nothing.
func (o outbox) add(r reading, sizeMiB int64) error {
	used, err := o.db.Execute(usedBytesSQL)
	if err != nil {
		return err
	}
	if used[0][0].(int64) >= sizeMiB<<20 {
		return fmt.Errorf("the outbox is full (%d MiB)", sizeMiB)
	}
	object, err := json.Marshal(r)
	if err == nil {
		_, err = o.db.Execute(insertSQL, r.ID, string(object))
	}
	return err
}

// oldest returns an empty batch if the outbox is empty.
func (o outbox) oldest() (b batch, _ error) {
	for bytes := 0; ; {
		rows, err := o.db.Execute(nextSQL, b.lastPosition)
		if err != nil || len(rows) == 0 {
			return b, err
		}
		for _, row := range rows {
			object := row[2].(string)
			b.lastPosition = row[0].(int64)
			b.ids, b.objects = append(b.ids, row[1].(string)), append(b.objects, object)
			if bytes += len(object); bytes >= batchBytes {
				b.hasMore = true
				return b, nil
			}
		}
	}
}

func (o outbox) remove(b batch) error {
	ids, err := json.Marshal(b.ids)
	if err == nil {
		_, err = o.db.Execute(deleteSQL, b.lastPosition, string(ids))
	}
	return err
}
