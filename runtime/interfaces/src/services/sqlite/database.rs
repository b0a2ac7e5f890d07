//! Opens a database and runs statements on it.
//!
//! Names in a corrupt file need not be UTF-8.

mod commands;
mod damage;
mod foreign_keys;
mod rows;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, CString, c_int, c_void};
use std::ptr::null_mut;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dhow_sqlite::{self as ffi, SQLITE_OK, sqlite3, sqlite3_stmt};

use super::heap::EXPENSIVE_BYTES;
use super::names::{Access, Name};
use super::place::{Found, Purpose};
use super::rules::{ForeignKeys, KeyEffect, Pragma};
use super::task::{Context, current};
use super::{Error, Text, Value, functions, rules, vfs, wal};
use commands::Cursor;
pub(super) use rows::Rows;

/// The longest statement.
const STATEMENT_BYTES_MAX: usize = 1 << 20;
/// The largest value or row, the same as for a value in a bucket.
pub(super) const VALUE_BYTES_MAX: c_int = 32 << 20;
/// Limits that are lower than SQLite's defaults. Beyond them, the statement fails.
const LIMITS: [(c_int, c_int); 4] = [
    (ffi::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX),
    (ffi::SQLITE_LIMIT_SQL_LENGTH, STATEMENT_BYTES_MAX as c_int),
    // Matching recurses once for each wildcard.
    (ffi::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 10_000),
    (ffi::SQLITE_LIMIT_WORKER_THREADS, 0),
];
/// Prepared statements that a connection keeps. Beyond it, the least recently used one is finalized.
const PREPARED_MAX: usize = 32;
/// Longer statements are prepared each time, because the copy of their text is not counted in the heap.
const CACHED_BYTES_MAX: usize = 4 << 10;
/// Instructions between two checkpoints, each of which reads the clock.
const PROGRESS_INTERVAL: c_int = 100;

/// An open SQLite connection with its prepared statements. Errors are SQLite's result codes.
pub(super) struct Raw {
    pub(super) db: *mut sqlite3,
    /// The most recently used one is last.
    prepared: Vec<(Option<Box<str>>, *mut sqlite3_stmt)>,
}

fn check(code: c_int) -> Result<(), c_int> {
    if code == SQLITE_OK { Ok(()) } else { Err(code) }
}

pub(super) fn c_string(sql: &str) -> Result<CString, Error> {
    CString::new(sql).map_err(|_| Error::Io("the SQL contains a NUL character".to_owned()))
}

impl Raw {
    pub(super) fn open(name: &CStr, flags: c_int) -> Result<Self, c_int> {
        let mut raw = Self { db: null_mut(), prepared: Vec::new() };
        let flags = flags | ffi::SQLITE_OPEN_NOMUTEX | ffi::SQLITE_OPEN_PRIVATECACHE;
        // SAFETY: the names are C strings, and the connection is used only if it was opened.
        unsafe {
            check(ffi::sqlite3_open_v2(name.as_ptr(), &raw mut raw.db, flags, vfs::NAME.as_ptr()))?;
            for (limit, value) in LIMITS {
                ffi::sqlite3_limit(raw.db, limit, value);
            }
        }
        Ok(raw)
    }

    fn open_found(context: &Context, found: Found) -> Result<Self, c_int> {
        let pages = wal::checkpoint_pages(&found.file.dir);
        context.opening.replace(Some(found));
        // The file system supplies the name, and opens a file read-only if it must.
        let raw = Self::open(c"found", ffi::SQLITE_OPEN_READWRITE | ffi::SQLITE_OPEN_CREATE)?;
        // SAFETY: the connection is open.
        unsafe {
            ffi::sqlite3_wal_autocheckpoint(raw.db, pages as c_int);
            // The statement's own deadline ends the wait.
            ffi::sqlite3_busy_timeout(raw.db, c_int::MAX);
        }
        Ok(raw)
    }

    /// Has SQLite roll back the transaction that a killed program has left in a database. Returns `false` if it is locked.
    pub(super) fn roll_back(context: &Context, found: &Found) -> bool {
        let read = Self::open_found(context, Found { purpose: Purpose::Rollback, ..found.clone() }).and_then(|raw| {
            // SAFETY: the connection is open.
            unsafe {
                ffi::sqlite3_busy_timeout(raw.db, 0);
                check(ffi::sqlite3_exec(raw.db, c"PRAGMA schema_version".as_ptr(), None, null_mut(), null_mut()))
            }
        });
        // After the rollback, the statement fails if the header asks for WAL mode.
        context.take_reason();
        read != Err(ffi::SQLITE_BUSY)
    }

    /// Prepares the first statement of `sql`; as in Spin, the rest is ignored. Null if there is none.
    pub(super) fn prepare(&mut self, sql: &str) -> Result<*mut sqlite3_stmt, c_int> {
        if let Some(at) = self.prepared.iter().rposition(|(text, _)| text.as_deref() == Some(sql)) {
            let statement = self.prepared[at].1;
            self.prepared[at..].rotate_left(1);
            return Ok(statement);
        }
        let len = c_int::try_from(sql.len()).map_err(|_| ffi::SQLITE_TOOBIG)?;
        let mut statement = null_mut();
        // SAFETY: the connection is open, and no statement of the list is running.
        unsafe {
            check(ffi::sqlite3_prepare_v3(self.db, sql.as_ptr().cast(), len, 0, &raw mut statement, null_mut()))?;
            if self.prepared.len() == PREPARED_MAX {
                ffi::sqlite3_finalize(self.prepared.remove(0).1);
            }
        }
        self.prepared.push(((sql.len() <= CACHED_BYTES_MAX).then(|| sql.into()), statement));
        Ok(statement)
    }

    /// Releases the locks and parameters of the statement that [`Self::prepare`] returned last, which must not be used again.
    pub(super) unsafe fn finish(&mut self, statement: *mut sqlite3_stmt) {
        // SAFETY: the caller passes a live statement.
        unsafe {
            if self.prepared.pop_if(|(text, _)| text.is_none()).is_some() {
                ffi::sqlite3_finalize(statement);
            } else {
                ffi::sqlite3_reset(statement);
                ffi::sqlite3_clear_bindings(statement);
            }
        }
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // SAFETY: nothing uses them afterward, and both functions accept null.
        unsafe {
            for (_, statement) in self.prepared.drain(..) {
                ffi::sqlite3_finalize(statement);
            }
            ffi::sqlite3_close(self.db);
        }
    }
}

/// The effects of the latest statements.
#[derive(Clone, Copy, Default)]
pub(super) struct Effects {
    pub(super) changes: u64,
    pub(super) last_insert_rowid: i64,
    pub(super) in_transaction: bool,
    /// The extended result code, if SQLite failed the latest statement.
    pub(super) error_code: Option<c_int>,
}

/// A guest's connection. Methods that can reach a file must run in its coroutine.
pub(super) struct Database {
    raw: Raw,
    pub(super) context: Arc<Context>,
    /// Whether the current instance has run a statement that writes.
    has_written: bool,
    /// Whether it has told the volume of damage.
    has_reported: Cell<bool>,
    cursors: BTreeMap<u32, Cursor>,
    error_code: Cell<Option<c_int>>,
    /// Changed tables that no foreign key involves.
    unkeyed_tables: BTreeSet<String>,
}

impl Database {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            raw: Raw { db: null_mut(), prepared: Vec::new() },
            context,
            has_written: false,
            has_reported: Cell::new(false),
            cursors: BTreeMap::new(),
            error_code: Cell::default(),
            unkeyed_tables: BTreeSet::new(),
        }
    }

    pub(super) fn open(&mut self, found: Found) -> Result<(), Error> {
        self.raw = Raw::open_found(&self.context, found).map_err(|code| self.error(code))?;
        let db = self.raw.db;
        // SAFETY: the connection is open, and the callbacks use no user data.
        let defended = unsafe {
            ffi::sqlite3_progress_handler(db, PROGRESS_INTERVAL, Some(progress), null_mut());
            ffi::sqlite3_db_config(db, ffi::SQLITE_DBCONFIG_DEFENSIVE, 1, null_mut::<c_int>())
        };
        check(defended)
            .and_then(|()| check(functions::replace_builtins(&self.raw)))
            .map_err(|code| self.error(code))?;
        self.execute_script("PRAGMA cell_size_check = ON")?;
        // SAFETY: as above.
        check(unsafe { ffi::sqlite3_set_authorizer(db, Some(rules::authorize), null_mut()) })
            .map_err(|code| self.error(code))
    }

    /// Unlike the pragma, this also works in a transaction, and leaves the connection fit for the pool.
    pub(super) fn set_foreign_keys(&mut self, keys: ForeignKeys) -> Result<(), Error> {
        let option = ffi::SQLITE_DBCONFIG_ENABLE_FKEY;
        let value = c_int::from(keys == ForeignKeys::On);
        // SAFETY: the connection is open, and the call neither allocates nor reaches a file.
        check(unsafe { ffi::sqlite3_db_config(self.raw.db, option, value, null_mut::<c_int>()) })
            .map_err(|code| self.error(code))
    }

    /// Compiles the first statement of a script without running it. Returns its length and its effect.
    pub(super) fn peek(&mut self, script: &CStr) -> Result<(usize, Option<KeyEffect>), Error> {
        let start = script.as_ptr();
        let mut statement = null_mut();
        let mut rest = script.as_ptr();
        self.context.rules.key_effect.take();
        // SAFETY: the connection is open, and the statement is live or null.
        unsafe {
            check(ffi::sqlite3_prepare_v3(self.raw.db, start, -1, 0, &raw mut statement, &raw mut rest))
                .map_err(|code| self.error(code))?;
            ffi::sqlite3_finalize(statement);
        }
        Ok((rest.addr() - start.addr(), self.context.rules.key_effect.take()))
    }

    /// Runs any number of statements, and discards their rows.
    pub(super) fn execute_script(&mut self, sql: &str) -> Result<(), Error> {
        let sql = c_string(sql)?;
        // SAFETY: the connection is open.
        let code = unsafe { ffi::sqlite3_exec(self.raw.db, sql.as_ptr(), None, null_mut(), null_mut()) };
        self.context.rules.pragma.take();
        check(code).map_err(|code| self.error(code))
    }

    pub(super) fn execute<T: Text>(&mut self, sql: &str, values: &[Value<T>]) -> Result<Rows<T>, Error> {
        self.execute_as(None, sql, values)
    }

    /// With the number of a cursor, a query returns only its first batch.
    fn execute_as<T: Text>(&mut self, cursor: Option<u32>, sql: &str, values: &[Value<T>]) -> Result<Rows<T>, Error> {
        self.error_code.take();
        let rows = self.run(cursor, sql, values);
        let pragma = self.context.rules.pragma.take();
        let rows = rows?;
        let own = || self.context.places().into_iter().next();
        match pragma {
            // A database that is still empty enters WAL mode after its first commit.
            Some(Pragma::JournalMode(schema)) if schema == "main" && own().is_some_and(|own| own.wants_log()) => {
                return self.run(None, "SELECT 'wal' AS journal_mode", &[]);
            }
            Some(Pragma::JournalMode(schema)) => {
                return self.run(None, &format!("PRAGMA \"{}\".journal_mode", schema.replace('"', "\"\"")), &[]);
            }
            Some(Pragma::Synchronous) => {
                let own = own();
                let level = self.run::<T>(None, "PRAGMA main.synchronous", &[])?.result.rows.pop();
                let is_off = level.is_some_and(|row| matches!(row.values[..], [Value::Integer(0)]));
                own.inspect(|own| own.syncs.set(!is_off));
            }
            Some(Pragma::IntegrityCheck) if damage::shows_damage(&rows) => self.report(ffi::SQLITE_CORRUPT),
            _ => {}
        }
        Ok(rows)
    }

    /// Leaves the shared thread if the statement may be expensive from its start.
    fn choose_thread(&self, is_large: bool) -> Result<(), Error> {
        let is_closed = (is_large || self.context.heap.has_expensive_blocks()) && !self.context.leave_shared_thread();
        if is_closed { Err(Error::InvalidConnection) } else { Ok(()) }
    }

    fn run<T: Text>(&mut self, cursor: Option<u32>, sql: &str, values: &[Value<T>]) -> Result<Rows<T>, Error> {
        if sql.len() > STATEMENT_BYTES_MAX {
            return Err(Error::Io(format!("a statement may be at most {STATEMENT_BYTES_MAX} bytes: use parameters")));
        }
        // The heap sees no allocation for parameters, which SQLite borrows, or for a statement that it has cached.
        let is_large = sql.len().max(values.iter().map(Value::len).max().unwrap_or(0)) >= EXPENSIVE_BYTES;
        self.choose_thread(is_large)?;
        let statement = self.raw.prepare(sql).map_err(|code| self.error(code))?;
        if statement.is_null() {
            return Err(Error::Io("the statement is empty".to_owned()));
        }
        // SAFETY: the statement is live. A cursor copies the values; otherwise `finish` unbinds them before they are dropped.
        unsafe {
            let pragma = self.context.rules.pragma.take();
            if matches!(pragma, Some(Pragma::IntegrityCheck)) {
                // Cached pages would hide damage of the file.
                ffi::sqlite3_db_release_memory(self.raw.db);
            }
            self.context.rules.pragma.set(pragma);
            let writes = ffi::sqlite3_stmt_readonly(statement) == 0;
            self.has_written |= writes;
            let cursor = cursor.filter(|_| !writes);
            let rows = self.bind(statement, values, cursor.is_some()).and_then(|()| self.collect(statement, cursor));
            if let (Ok((_, true)), Some(number)) = (&rows, cursor) {
                self.raw.prepared.pop();
                self.cursors.insert(number, Cursor::Open(statement));
            } else {
                self.raw.finish(statement);
            }
            rows.map(|(rows, _)| rows)
        }
    }

    pub(super) fn is_hidden(&self) -> bool {
        self.context.places().iter().all(|place| place.found.file.is_hidden)
    }

    /// Tells whether the database's name still leads to the open file.
    pub(super) fn is_current(&self) -> Result<bool, Error> {
        let place = self.context.only_place().ok_or(Error::InvalidConnection)?;
        if !place.found.file.is_hidden {
            // A directory on its path may have been renamed.
            let found = self.context.find(Name::Path(place.found.file.path.to_string()), Access::Write)?;
            if !Arc::ptr_eq(&found.file.dir, &place.found.file.dir) {
                return Ok(false);
            }
        }
        Ok(place.is_current()?)
    }

    /// Rolls back any transaction, and returns the files and slots of the logs that may be in use.
    pub(super) fn end(&mut self) -> Vec<(dhow_volume::FileId, wal::SharedSlot)> {
        self.cursors.clear();
        if self.effects().in_transaction {
            let _left_to_the_next_connection = self.execute_script("ROLLBACK");
        }
        let places = self.context.places();
        places
            .iter()
            .filter(|place| place.wants_log())
            .filter_map(|place| Some((place.id.get(), place.found.log()?.slot.clone())))
            .collect()
    }

    pub(super) fn effects(&self) -> Effects {
        let db = self.raw.db;
        // SAFETY: the connection is open.
        unsafe {
            Effects {
                changes: if self.has_written { ffi::sqlite3_changes64(db) as u64 } else { 0 },
                last_insert_rowid: if self.has_written { ffi::sqlite3_last_insert_rowid(db) } else { 0 },
                in_transaction: ffi::sqlite3_get_autocommit(db) == 0,
                error_code: self.error_code.get(),
            }
        }
    }

    /// Prepares the connection for another instance, and frees its cache. Returns `false` if it cannot be reused.
    pub(super) fn recycle(&mut self) -> bool {
        self.has_written = false;
        self.context.rules.changed_table.take();
        // SAFETY: the connection is open, and none of these calls reaches a file.
        self.context.enter(|| unsafe {
            let is_clean = ffi::sqlite3_get_autocommit(self.raw.db) != 0
                && self.cursors.is_empty()
                && !self.context.rules.customized.get();
            if is_clean {
                ffi::sqlite3_set_last_insert_rowid(self.raw.db, 0);
                ffi::sqlite3_db_release_memory(self.raw.db);
                self.context.heap.trim();
            }
            is_clean
        })
    }

    fn error(&self, code: c_int) -> Error {
        self.error_of(self.raw.db, code)
    }

    fn error_of(&self, db: *mut sqlite3, code: c_int) -> Error {
        // SAFETY: the connection is used only if it is open, and both messages are C strings.
        let (code, message) = unsafe {
            let is_current = !db.is_null() && ffi::sqlite3_errcode(db) == code & 0xff;
            let message = if is_current { ffi::sqlite3_errmsg(db) } else { ffi::sqlite3_errstr(code) };
            let code = if is_current { ffi::sqlite3_extended_errcode(db) } else { code };
            (code, CStr::from_ptr(message).to_string_lossy().into_owned())
        };
        // A callback that has to stop can only fail in its own way.
        let is_interrupted = self.context.interrupted.load(Ordering::Relaxed);
        let (code, error) = match (code, self.context.take_reason()) {
            (ffi::SQLITE_FULL, _) => (code, Error::DatabaseFull),
            (ffi::SQLITE_IOERR_LOCK | ffi::SQLITE_NOMEM, _) if is_interrupted => {
                (ffi::SQLITE_INTERRUPT, Error::Io("interrupted".to_owned()))
            }
            (vfs::RELEASED, _) => (ffi::SQLITE_BUSY, Error::Io(message)),
            (_, Some(reason)) if reason == vfs::LOCKED => (ffi::SQLITE_BUSY, Error::Io(reason)),
            (_, Some(reason)) => (code, Error::Io(format!("{message}: {reason}"))),
            (_, None) => (code, Error::Io(message)),
        };
        self.error_code.set(Some(code));
        self.report(code);
        error
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.context.abandon();
        let raw = std::mem::replace(&mut self.raw, Raw { db: null_mut(), prepared: Vec::new() });
        self.context.enter(|| drop((std::mem::take(&mut self.cursors), raw, self.context.builtins.take())));
    }
}

extern "C" fn progress(_: *mut c_void) -> c_int {
    c_int::from(!current().is_some_and(Context::checkpoint))
}
