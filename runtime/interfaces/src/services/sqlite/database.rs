//! Opens a database and runs statements on it.
//!
//! This uses SQLite's C API, because `rusqlite` panics on names that are not UTF-8, which a corrupt file can contain.

use std::cell::Cell;
use std::ffi::{CStr, CString, c_int, c_void};
use std::ptr::{null_mut, slice_from_raw_parts};
use std::sync::Arc;

use dhow_host::Charge;
use rusqlite::ffi::{self, SQLITE_OK, sqlite3, sqlite3_stmt};

use super::file::DATABASE;
use super::heap::EXPENSIVE_BYTES;
use super::rules::{ForeignKeys, KeyEffect, Pragma};
use super::task::{Context, current};
use super::{Error, QueryResult, RowResult, Value, functions, rules, vfs, wal};

/// The largest result, as in Spin. Beyond it, the statement fails.
const RESULT_BYTES_MAX: usize = 128 << 20;
/// A result is charged to the container in steps of this size.
const RESULT_STEP_BYTES: usize = 64 << 10;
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
        let (mut raw, flags) = (
            Self { db: null_mut(), prepared: Vec::new() },
            flags | ffi::SQLITE_OPEN_NOMUTEX | ffi::SQLITE_OPEN_PRIVATECACHE,
        );
        // SAFETY: the names are C strings, and the connection is used only if it was opened.
        unsafe {
            check(ffi::sqlite3_open_v2(name.as_ptr(), &raw mut raw.db, flags, vfs::NAME.as_ptr()))?;
            for (limit, value) in LIMITS {
                ffi::sqlite3_limit(raw.db, limit, value);
            }
        }
        Ok(raw)
    }

    /// Prepares the first statement of `sql`; as in Spin, the rest is ignored. Null if there is none.
    pub(super) fn prepare(&mut self, sql: &str) -> Result<*mut sqlite3_stmt, c_int> {
        if let Some(at) = self.prepared.iter().rposition(|(text, _)| text.as_deref() == Some(sql)) {
            let statement = self.prepared[at].1;
            self.prepared[at..].rotate_left(1);
            return Ok(statement);
        }
        let (len, mut statement) = (c_int::try_from(sql.len()).map_err(|_| ffi::SQLITE_TOOBIG)?, null_mut());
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

/// A result, which counts toward the container's memory.
pub(super) struct Rows {
    pub(super) result: QueryResult,
    /// One for each column; empty for an expression.
    pub(super) declared_types: Vec<String>,
    bytes: usize,
    charge: Charge,
}

impl Rows {
    fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > RESULT_BYTES_MAX {
            // Programs for Spin match on the first four words.
            return Err(Error::Io(format!("query result exceeds limit of {} MiB", RESULT_BYTES_MAX >> 20)));
        }
        if self.bytes > self.charge.bytes() + RESULT_STEP_BYTES { self.settle() } else { Ok(()) }
    }

    fn settle(&mut self) -> Result<(), Error> {
        let no_room = || Error::Io("the result exceeds the container's memory limit".to_owned());
        self.charge.resize(self.bytes).then_some(()).ok_or_else(no_room)
    }

    /// The result with a charge for all of it, for a guest that reads it later.
    pub(super) fn charged(mut self) -> Result<(QueryResult, Charge), Error> {
        self.settle()?;
        Ok((self.result, self.charge))
    }
}

/// A guest's connection. Methods that can reach a file must run in its coroutine.
pub(super) struct Database {
    raw: Raw,
    pub(super) context: Arc<Context>,
    /// Whether the current instance has run a statement that writes.
    has_written: bool,
    error_code: Cell<Option<c_int>>,
}

impl Database {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self {
            raw: Raw { db: null_mut(), prepared: Vec::new() },
            context,
            has_written: false,
            error_code: Cell::default(),
        }
    }

    pub(super) fn open(&mut self) -> Result<(), Error> {
        let read_only = self.context.directory.read_only;
        if read_only && !self.context.exists(DATABASE)? {
            return Err(Error::NoSuchDatabase);
        }
        let flags =
            if read_only { ffi::SQLITE_OPEN_READONLY } else { ffi::SQLITE_OPEN_READWRITE | ffi::SQLITE_OPEN_CREATE };
        self.raw = Raw::open(DATABASE, flags).map_err(|code| self.error(code))?;
        let db = self.raw.db;
        // SAFETY: the connection is open, and the callbacks use no user data.
        let defended = unsafe {
            ffi::sqlite3_progress_handler(db, PROGRESS_INTERVAL, Some(progress), null_mut());
            ffi::sqlite3_wal_autocheckpoint(db, wal::checkpoint_pages(&self.context.directory.dir) as c_int);
            // The statement's own deadline ends the wait.
            ffi::sqlite3_busy_timeout(db, c_int::MAX);
            ffi::sqlite3_db_config(db, ffi::SQLITE_DBCONFIG_DEFENSIVE, 1, null_mut::<c_int>())
        };
        check(defended)
            .and_then(|()| check(functions::replace_builtins(&self.raw)))
            .map_err(|code| self.error(code))?;
        self.execute_script("PRAGMA temp_store = MEMORY; PRAGMA cell_size_check = ON")?;
        // SAFETY: as above.
        check(unsafe { ffi::sqlite3_set_authorizer(db, Some(rules::authorize), null_mut()) })
            .map_err(|code| self.error(code))
    }

    /// Unlike the pragma, this also works in a transaction, and leaves the connection fit for the pool.
    pub(super) fn set_foreign_keys(&mut self, keys: ForeignKeys) -> Result<(), Error> {
        let (option, value) = (ffi::SQLITE_DBCONFIG_ENABLE_FKEY, c_int::from(keys == ForeignKeys::On));
        // SAFETY: the connection is open, and the call neither allocates nor reaches a file.
        check(unsafe { ffi::sqlite3_db_config(self.raw.db, option, value, null_mut::<c_int>()) })
            .map_err(|code| self.error(code))
    }

    /// Compiles the first statement of a script without running it. Returns its length and its effect.
    pub(super) fn peek(&mut self, script: &CStr) -> Result<(usize, Option<KeyEffect>), Error> {
        let (start, mut statement, mut rest) = (script.as_ptr(), null_mut(), script.as_ptr());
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

    pub(super) fn execute(&mut self, sql: &str, values: &[Value]) -> Result<Rows, Error> {
        self.error_code.take();
        let rows = self.run(sql, values);
        match self.context.rules.pragma.take() {
            None => rows,
            Some(Pragma::JournalMode) => rows.and_then(|_| self.run("SELECT 'wal' AS journal_mode", &[])),
            Some(Pragma::Synchronous) => {
                let level = self.run("PRAGMA main.synchronous", &[])?.result.rows.pop();
                let is_off = level.is_some_and(|row| matches!(row.values[..], [Value::Integer(0)]));
                self.context.directory.syncs.set(!is_off);
                rows
            }
        }
    }

    fn run(&mut self, sql: &str, values: &[Value]) -> Result<Rows, Error> {
        if sql.len() > STATEMENT_BYTES_MAX {
            return Err(Error::Io(format!("a statement may be at most {STATEMENT_BYTES_MAX} bytes: use parameters")));
        }
        // The heap sees no allocation for parameters, which SQLite borrows, or for a statement that it has cached.
        let is_large = sql.len().max(values.iter().map(Value::len).max().unwrap_or(0)) >= EXPENSIVE_BYTES;
        if (is_large || self.context.heap.has_expensive_blocks()) && !self.context.leave_shared_thread() {
            return Err(Error::InvalidConnection);
        }
        let statement = self.raw.prepare(sql).map_err(|code| self.error(code))?;
        if statement.is_null() {
            return Err(Error::Io("the statement is empty".to_owned()));
        }
        // SAFETY: the statement is live, and `finish` unbinds the values before they can be dropped.
        unsafe {
            self.has_written |= ffi::sqlite3_stmt_readonly(statement) == 0;
            let rows = self.bind(statement, values).and_then(|()| self.collect(statement));
            self.raw.finish(statement);
            rows
        }
    }

    unsafe fn bind(&self, statement: *mut sqlite3_stmt, values: &[Value]) -> Result<(), Error> {
        // SAFETY: see `execute`. Without a destructor, SQLite borrows the bytes.
        unsafe {
            let needed = ffi::sqlite3_bind_parameter_count(statement) as usize;
            if needed != values.len() {
                return Err(Error::Io(format!("the statement has {needed} parameters, but got {}", values.len())));
            }
            let len = |bytes: &[u8]| c_int::try_from(bytes.len()).unwrap_or(c_int::MAX);
            for (at, value) in (1..).zip(values) {
                let code = match value {
                    Value::Integer(number) => ffi::sqlite3_bind_int64(statement, at, *number),
                    Value::Real(number) => ffi::sqlite3_bind_double(statement, at, *number),
                    Value::Text(text) if text.is_empty() => {
                        ffi::sqlite3_bind_text(statement, at, c"".as_ptr(), 0, None)
                    }
                    Value::Text(text) => {
                        ffi::sqlite3_bind_text(statement, at, text.as_ptr().cast(), len(text.as_bytes()), None)
                    }
                    Value::Blob(bytes) if bytes.is_empty() => ffi::sqlite3_bind_zeroblob(statement, at, 0),
                    Value::Blob(bytes) => {
                        ffi::sqlite3_bind_blob(statement, at, bytes.as_ptr().cast(), len(bytes), None)
                    }
                    Value::Null => ffi::sqlite3_bind_null(statement, at),
                };
                check(code).map_err(|code| self.error(code))?;
            }
        }
        Ok(())
    }

    unsafe fn collect(&self, statement: *mut sqlite3_stmt) -> Result<Rows, Error> {
        let charge = self.context.heap.charge();
        let mut rows = Rows { result: QueryResult::default(), declared_types: Vec::new(), bytes: 0, charge };
        // SAFETY: see `execute`. Columns are read only while there is a row.
        unsafe {
            loop {
                match ffi::sqlite3_step(statement) {
                    ffi::SQLITE_ROW => {}
                    ffi::SQLITE_DONE => break,
                    code => return Err(self.error(code)),
                }
                let count = ffi::sqlite3_column_count(statement);
                let mut values = Vec::with_capacity(count as usize);
                rows.grow(size_of::<RowResult>() + values.capacity() * size_of::<Value>())?;
                for column in 0..count {
                    values.push(self.column(statement, column, &mut rows)?);
                }
                rows.result.rows.push(RowResult { values });
            }
            // The first step prepares the statement again if the schema has changed, which can change its columns.
            for column in 0..ffi::sqlite3_column_count(statement) {
                let name = ffi::sqlite3_column_name(statement, column);
                if name.is_null() {
                    return Err(self.error(ffi::SQLITE_NOMEM));
                }
                let name = CStr::from_ptr(name).to_string_lossy();
                let declared = ffi::sqlite3_column_decltype(statement, column);
                let declared = if declared.is_null() { c"" } else { CStr::from_ptr(declared) }.to_string_lossy();
                rows.grow(2 * size_of::<String>() + name.len() + declared.len())?;
                rows.declared_types.push(declared.into_owned());
                rows.result.columns.push(name.into_owned());
            }
        }
        Ok(rows)
    }

    unsafe fn column(&self, statement: *mut sqlite3_stmt, column: c_int, rows: &mut Rows) -> Result<Value, Error> {
        // SAFETY: see `collect`. The bytes are copied before the next call.
        unsafe {
            let kind = ffi::sqlite3_column_type(statement, column);
            let start: *const u8 = match kind {
                ffi::SQLITE_INTEGER => return Ok(Value::Integer(ffi::sqlite3_column_int64(statement, column))),
                ffi::SQLITE_FLOAT => return Ok(Value::Real(ffi::sqlite3_column_double(statement, column))),
                ffi::SQLITE_TEXT => ffi::sqlite3_column_text(statement, column),
                ffi::SQLITE_BLOB => ffi::sqlite3_column_blob(statement, column).cast(),
                _ => return Ok(Value::Null),
            };
            if start.is_null() && ffi::sqlite3_errcode(self.raw.db) == ffi::SQLITE_NOMEM {
                return Err(self.error(ffi::SQLITE_NOMEM));
            }
            let len = ffi::sqlite3_column_bytes(statement, column) as usize;
            rows.grow(len)?;
            let bytes = slice_from_raw_parts(start, len).as_ref().unwrap_or_default().to_vec();
            if kind == ffi::SQLITE_BLOB {
                return Ok(Value::Blob(bytes));
            }
            let invalid = |_| Error::Io(format!("column {} is not valid UTF-8: cast it to a blob", column + 1));
            String::from_utf8(bytes).map(Value::Text).map_err(invalid)
        }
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
        // SAFETY: the connection is open, and none of these calls reaches a file.
        self.context.enter(|| unsafe {
            let is_clean = ffi::sqlite3_get_autocommit(self.raw.db) != 0 && !self.context.rules.customized.get();
            if is_clean {
                ffi::sqlite3_set_last_insert_rowid(self.raw.db, 0);
                ffi::sqlite3_db_release_memory(self.raw.db);
                self.context.heap.trim();
            }
            is_clean
        })
    }

    fn error(&self, code: c_int) -> Error {
        // SAFETY: the connection is used only if it is open, and both messages are C strings.
        let message = unsafe {
            let is_current = !self.raw.db.is_null() && ffi::sqlite3_errcode(self.raw.db) == code & 0xff;
            self.error_code.set(Some(if is_current { ffi::sqlite3_extended_errcode(self.raw.db) } else { code }));
            let message = if is_current { ffi::sqlite3_errmsg(self.raw.db) } else { ffi::sqlite3_errstr(code) };
            CStr::from_ptr(message).to_string_lossy().into_owned()
        };
        match (code & 0xff, self.context.take_reason()) {
            (ffi::SQLITE_FULL, _) => Error::DatabaseFull,
            (_, Some(reason)) => Error::Io(format!("{message}: {reason}")),
            // Outside a claim there is no shared memory, which is what SQLite misses in that case.
            (ffi::SQLITE_CANTOPEN, None) => {
                Error::Io(format!("{message}: if it is in WAL mode, convert it with `PRAGMA journal_mode = DELETE`"))
            }
            (_, None) => Error::Io(message),
        }
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.context.abandon();
        let raw = std::mem::replace(&mut self.raw, Raw { db: null_mut(), prepared: Vec::new() });
        self.context.enter(|| drop((raw, self.context.builtins.take())));
    }
}

extern "C" fn progress(_: *mut c_void) -> c_int {
    c_int::from(!current().is_some_and(Context::checkpoint))
}
