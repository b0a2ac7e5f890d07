// Part of Dhow's adapter: `dhow refresh` replaces this file.

// Package spin connects a module that the standard Go compiler builds to the node's MQTT and cron
// triggers, variables, SQLite databases and HTTP client.
//
// Each event gets a new instance, so the package avoids net/http and database/sql, which take long to
// initialize. All goroutines wait during a call. Call it from one goroutine, and only in a handler.
package spin
