//! Passes parameters to a statement, and collects its rows.

use std::ffi::{CStr, c_int};
use std::ptr::slice_from_raw_parts;

use dhow_host::Charge;
use dhow_sqlite::{self as ffi, sqlite3_stmt};

use super::super::{Error, QueryResult, RowResult, Text, Value};
use super::{Cursor, Database, check};

/// The largest result, as in Spin. Beyond it, the statement fails.
const RESULT_BYTES_MAX: usize = 128 << 20;
/// A result is charged to the container in steps of this size.
const RESULT_STEP_BYTES: usize = 64 << 10;
/// A cursor's batch ends when it has this many rows or bytes.
const BATCH_ROWS: usize = 1000;
const BATCH_BYTES: usize = 256 << 10;

/// A result, which counts toward the container's memory.
pub(in super::super) struct Rows<T = String> {
    pub(in super::super) result: QueryResult<T>,
    /// One for each column; empty for an expression.
    pub(in super::super) declared_types: Vec<String>,
    /// The result of one of Dhow's own statements, in place of the number of changed rows.
    pub(in super::super) changes: Option<u64>,
    bytes: usize,
    charge: Charge,
}

impl<T: Text> Rows<T> {
    pub(super) fn new(charge: Charge) -> Self {
        Self { result: QueryResult::default(), declared_types: Vec::new(), changes: None, bytes: 0, charge }
    }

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
    pub(in super::super) fn charged(mut self) -> Result<(QueryResult<T>, Charge), Error> {
        self.settle()?;
        Ok((self.result, self.charge))
    }
}

impl Database {
    pub(super) unsafe fn bind<T: Text>(
        &self,
        statement: *mut sqlite3_stmt,
        values: &[Value<T>],
        copies: bool,
    ) -> Result<(), Error> {
        let destructor = if copies { ffi::SQLITE_TRANSIENT() } else { None };
        // SAFETY: see `run`. Without a destructor, SQLite borrows the bytes.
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
                    Value::Text(text) if text.as_ref().is_empty() => {
                        ffi::sqlite3_bind_text(statement, at, c"".as_ptr(), 0, None)
                    }
                    Value::Text(text) => ffi::sqlite3_bind_text(
                        statement,
                        at,
                        text.as_ref().as_ptr().cast(),
                        len(text.as_ref()),
                        destructor,
                    ),
                    Value::Blob(bytes) if bytes.is_empty() => ffi::sqlite3_bind_zeroblob(statement, at, 0),
                    Value::Blob(bytes) => {
                        ffi::sqlite3_bind_blob(statement, at, bytes.as_ptr().cast(), len(bytes), destructor)
                    }
                    Value::Null => ffi::sqlite3_bind_null(statement, at),
                };
                check(code).map_err(|code| self.error(code))?;
            }
        }
        Ok(())
    }

    /// Returns all rows, or a batch for this cursor, and whether the statement may have more.
    pub(super) unsafe fn collect<T: Text>(
        &mut self,
        statement: *mut sqlite3_stmt,
        cursor: Option<u32>,
    ) -> Result<(Rows<T>, bool), Error> {
        let mut rows = Rows::new(self.context.heap.charge());
        // SAFETY: see `run`.
        unsafe {
            let has_more = loop {
                match (self.step(statement, &mut rows), cursor) {
                    (Ok(true), Some(_)) if rows.result.rows.len() >= BATCH_ROWS || rows.bytes >= BATCH_BYTES => {
                        break true;
                    }
                    (Ok(true), _) => {}
                    (Ok(false), _) => break false,
                    (Err(error), Some(number)) if !rows.result.rows.is_empty() => {
                        self.cursors.insert(number, Cursor::Failed(error, self.error_code.take()));
                        break false;
                    }
                    (Err(error), _) => return Err(error),
                }
            };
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
            Ok((rows, has_more))
        }
    }

    /// Adds the next row. Returns `false` at the end.
    unsafe fn step<T: Text>(&self, statement: *mut sqlite3_stmt, rows: &mut Rows<T>) -> Result<bool, Error> {
        // SAFETY: see `run`. Columns are read only while there is a row.
        unsafe {
            match ffi::sqlite3_step(statement) {
                ffi::SQLITE_ROW => {}
                ffi::SQLITE_DONE => return Ok(false),
                code => return Err(self.error(code)),
            }
            let count = ffi::sqlite3_column_count(statement);
            let mut values = Vec::with_capacity(count as usize);
            rows.grow(size_of::<RowResult>() + values.capacity() * size_of::<Value>())?;
            for column in 0..count {
                values.push(self.column(statement, column, rows)?);
            }
            rows.result.rows.push(RowResult { values });
        }
        Ok(true)
    }

    unsafe fn column<T: Text>(
        &self,
        statement: *mut sqlite3_stmt,
        column: c_int,
        rows: &mut Rows<T>,
    ) -> Result<Value<T>, Error> {
        // SAFETY: see `step`. The bytes are copied before the next call.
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
            T::try_from(bytes).map(Value::Text).map_err(invalid)
        }
    }
}
