//! Tells a program once that it changes rows whose foreign keys nothing enforces.

use std::ffi::c_int;
use std::sync::atomic::Ordering;

use dhow_sqlite as ffi;

use super::super::Value;
use super::Database;

/// Tables that a connection remembers to have no foreign key. Further ones are not checked.
const TABLES_MAX: usize = 256;
const HAS_KEY: &str = "SELECT 1 FROM main.sqlite_schema s, pragma_foreign_key_list(s.name, 'main') k \
    WHERE s.type = 'table' AND s.sql LIKE '%references%' AND (s.name = ?1 OR k.[table] = ?1 COLLATE NOCASE) LIMIT 1";

impl Database {
    /// Checks the table that the previous statement has changed. It runs before the next one or the close, so
    /// that it never delays the answer to a commit.
    pub(in super::super) fn note_unenforced_keys(&mut self) {
        let Some(table) = self.context.rules.changed_table.take() else { return };
        if table.starts_with("sqlite_") {
            // The schema has changed.
            return self.unkeyed_tables.clear();
        }
        let container = self.context.container.clone();
        let is_known = self.unkeyed_tables.len() >= TABLES_MAX || self.unkeyed_tables.contains(&table);
        if is_known || container.knows_of_keys.load(Ordering::Relaxed) || !self.may_check_keys() {
            return;
        }
        let rows = self.execute::<String>(HAS_KEY, &[Value::Text(table.clone())]);
        // SQLite declares the pragma's table as if it changed the schema.
        self.context.rules.changed_table.take();
        let Ok(rows) = rows else { return };
        if rows.result.rows.is_empty() {
            self.unkeyed_tables.insert(table);
        } else if !container.knows_of_keys.swap(true, Ordering::Relaxed) {
            container.note(&format!(
                "a foreign key involves the table `{}`, but no connection has turned foreign keys on, so SQLite neither \
                 checks them nor runs `ON DELETE` actions: run `PRAGMA foreign_keys = ON` on each connection, or \
                 `PRAGMA foreign_keys = OFF` if that is intended",
                table.escape_debug()
            ));
        }
    }

    /// Returns whether foreign keys are off, and a query would leave the program's locks as they are.
    fn may_check_keys(&self) -> bool {
        let db = self.raw.db;
        let mut is_on: c_int = 0;
        // SAFETY: the connection is open, and -1 leaves the setting unchanged.
        unsafe {
            ffi::sqlite3_db_config(db, ffi::SQLITE_DBCONFIG_ENABLE_FKEY, -1, &raw mut is_on);
            let has_write_lock = ffi::sqlite3_txn_state(db, c"main".as_ptr()) == ffi::SQLITE_TXN_WRITE;
            is_on == 0 && (has_write_lock || ffi::sqlite3_get_autocommit(db) != 0)
        }
    }
}
