//! The statements that Dhow's own interfaces add to SQL, for the parts of SQLite's C API that drivers need.
//!
//! They are statements and not functions, so that a program that uses them also starts on an agent that lacks them.

use std::ffi::c_int;

use dhow_sqlite::{self as ffi, sqlite3_stmt};

use super::super::names::{Access, Name};
use super::super::{Error, Text, Value};
use super::{Database, Raw, Rows, c_string, check};

/// Open cursors of a connection. Beyond it, `DECLARE` fails.
const CURSORS_MAX: usize = 1024;

/// A query that has more rows.
pub(super) enum Cursor {
    Open(*mut sqlite3_stmt),
    /// It has failed after the rows of the previous batch, with this code.
    Failed(Error, Option<c_int>),
}

impl Drop for Cursor {
    fn drop(&mut self) {
        if let Self::Open(statement) = self {
            // SAFETY: the cursor owns the statement, and is dropped before its connection.
            unsafe { ffi::sqlite3_finalize(*statement) };
        }
    }
}

impl Database {
    /// Runs SQL, or one of the statements that `wit/deps/sqlite.wit` describes.
    pub(in super::super) fn command<T: Text>(&mut self, sql: &str, values: &[Value<T>]) -> Result<Rows<T>, Error> {
        self.note_unenforced_keys();
        self.error_code.take();
        let text = |text: &T| String::from_utf8_lossy(text.as_ref()).into_owned();
        let (verb, rest) = sql.split_once(' ').unwrap_or((sql, ""));
        let (number, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let mut rows = Rows::new(self.context.heap.charge());
        match (verb, number.parse::<u32>(), rest.strip_prefix("CURSOR FOR "), values) {
            ("DECLARE", Ok(number), Some(sql), _) => {
                self.cursors.remove(&number);
                if self.cursors.len() >= CURSORS_MAX {
                    return Err(Error::Io(format!("a connection may have at most {CURSORS_MAX} unfinished queries")));
                }
                rows = self.execute_as(Some(number), sql, values)?;
                rows.changes = Some(self.cursors.contains_key(&number).into());
            }
            ("FETCH", Ok(number), None, []) => {
                rows = self.fetch(number)?;
                rows.changes = Some(self.cursors.contains_key(&number).into());
            }
            ("CLOSE", Ok(number), None, []) => drop(self.cursors.remove(&number)),
            ("BACKUP" | "RESTORE", _, None, [Value::Text(schema), Value::Text(name)]) => {
                rows.changes = Some(self.back_up(&text(schema), Name::parse(text(name)), verb == "RESTORE")?);
            }
            ("CHDIR", _, None, [Value::Text(directory)]) => {
                self.context.rules.customized.set(true);
                self.context.working_dir.replace(text(directory).into());
            }
            _ => return self.execute(sql, values),
        }
        Ok(rows)
    }

    fn fetch<T: Text>(&mut self, number: u32) -> Result<Rows<T>, Error> {
        let mut cursor = self.cursors.remove(&number).ok_or_else(|| Error::Io(format!("no such cursor: {number}")))?;
        match &mut cursor {
            Cursor::Failed(error, code) => {
                self.error_code.set(*code);
                Err(std::mem::replace(error, Error::InvalidConnection))
            }
            Cursor::Open(statement) => {
                self.choose_thread(false)?;
                // SAFETY: the statement is live, and has copies of its parameters.
                let (rows, has_more) = unsafe { self.collect(*statement, Some(number)) }?;
                self.cursors.extend(has_more.then_some((number, cursor)));
                Ok(rows)
            }
        }
    }

    /// Copies a whole database with SQLite's backup API, and returns its length in pages.
    fn back_up(&mut self, schema: &str, name: Name, restores: bool) -> Result<u64, Error> {
        let found = self.context.find(name, if restores { Access::Read } else { Access::Create });
        let found = found.inspect_err(|_| self.error_code.set(Some(ffi::SQLITE_CANTOPEN)))?;
        let schema = c_string(schema)?;
        let other = Raw::open_found(&self.context, found).map_err(|code| self.error(code))?;
        let ends = [(self.raw.db, schema.as_ptr()), (other.db, c"main".as_ptr())];
        let to = ends[usize::from(!restores)];
        let from = ends[usize::from(restores)];
        // SAFETY: both connections are open until the backup is finished.
        unsafe {
            let backup = ffi::sqlite3_backup_init(to.0, to.1, from.0, from.1);
            if backup.is_null() {
                return Err(self.error_of(to.0, ffi::sqlite3_errcode(to.0)));
            }
            // One step holds its read transaction to the end, so that writers cannot make it start again.
            let stepped = ffi::sqlite3_backup_step(backup, -1);
            let pages = ffi::sqlite3_backup_pagecount(backup);
            let finished = ffi::sqlite3_backup_finish(backup);
            check(if stepped == ffi::SQLITE_DONE { finished } else { stepped })
                .map_err(|code| self.error_of(to.0, code))?;
            Ok(pages.unsigned_abs().into())
        }
    }
}
