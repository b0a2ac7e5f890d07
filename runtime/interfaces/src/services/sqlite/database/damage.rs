//! Recognizes a damaged database, and tells its volume.

use std::ffi::c_int;

use dhow_sqlite as ffi;
use dhow_volume::Damage;
use rustix::fs::OFlags;

use super::super::file::{DATABASE, MAGIC};
use super::super::place::Found;
use super::super::{Text, Value, wal};
use super::{Database, Rows};

/// Parts of the findings of an integrity check that mean damage. SQL can cause the others, such as a violated constraint.
const FINDINGS: [&str; 3] = ["*** in database ", " missing from index ", "wrong # of entries in index "];

/// A virtual table that disagrees with its content has another code, and is the program's fault.
fn is_corruption(code: c_int) -> bool {
    matches!(code, ffi::SQLITE_CORRUPT | ffi::SQLITE_CORRUPT_INDEX | ffi::SQLITE_NOTADB)
}

/// Reads the result of an integrity check.
pub(super) fn shows_damage<T: Text>(rows: &Rows<T>) -> bool {
    rows.result.rows.iter().any(|row| match &row.values[..] {
        [Value::Text(text)] => FINDINGS.iter().any(|finding| String::from_utf8_lossy(text.as_ref()).contains(finding)),
        _ => false,
    })
}

impl Database {
    /// Opens a database, and tells whether it is intact. `None` if the check fails for another reason.
    pub(in super::super) fn check_integrity(&mut self, found: Found) -> Option<bool> {
        match self.open(found).and_then(|()| self.execute::<Vec<u8>>("PRAGMA integrity_check", &[])) {
            Ok(rows) => Some(!shows_damage(&rows)),
            Err(_) => self.error_code.get().is_some_and(is_corruption).then_some(false),
        }
    }

    /// Reports a result code that means damage. SQLite does not say which file has it, so there must be only one.
    pub(super) fn report(&self, code: c_int) {
        let is_news = is_corruption(code) && !self.has_reported.get();
        let Some(place) = self.context.only_place().filter(|place| is_news && place.found.log().is_some()) else {
            return;
        };
        self.has_reported.set(true);
        // A database with salvaged commits lacks pages, and is on record already.
        if place.found.file.name(DATABASE).contains(wal::RECOVERED) || !place.is_current().unwrap_or(false) {
            return;
        }
        let has_written = self.has_written;
        let _closed = place.slow(move |at| {
            // A program may try any file, such as an upload that is incomplete.
            let head = wal::head(at, DATABASE)?;
            let is_database = head.starts_with(MAGIC) || head == [0; 100];
            if at.is_hidden
                || has_written
                || (is_database && !wal::is_truncated(at, &at.open(DATABASE, OFlags::RDONLY)?)?)
            {
                at.report(Damage::Database);
            }
            Ok(())
        });
    }
}
