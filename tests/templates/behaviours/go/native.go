//go:build !wasip1

package main

import _ "modernc.org/sqlite"

func init() {
	sqliteSource = "native.db?_pragma=busy_timeout(30000)"
}
