//! Bounds the built-in functions whose time is the product of their arguments' lengths.
//!
//! SQLite cannot be interrupted within a function, and `instr` on two large values takes hours. Each of these functions
//! is replaced with one that checks the lengths and then calls the original on a second, empty connection.

use std::ffi::{CStr, c_int, c_void};
use std::ptr::{null_mut, without_provenance_mut};

use dhow_sqlite::{self as ffi, SQLITE_OK, sqlite3_context, sqlite3_value};

use super::database::{Raw, VALUE_BYTES_MAX};
use super::task::{Context, current};

/// The limits on the product of two lengths. Each is about a second of work for the worst input, where a step is a
/// character or, for the larger limit, a byte of `memcmp`. Beyond them, the statement fails.
const STEPS_MAX: u64 = 1 << 28;
const COMPARISONS_MAX: u64 = 1 << 32;

/// The name of a function, its number of arguments, and the limit.
const BOUNDED: [(&CStr, c_int, u64); 11] = [
    (c"glob", 2, STEPS_MAX),
    (c"instr", 2, COMPARISONS_MAX),
    (c"json_patch", 2, COMPARISONS_MAX),
    (c"jsonb_patch", 2, COMPARISONS_MAX),
    (c"like", 2, STEPS_MAX),
    (c"like", 3, STEPS_MAX),
    (c"ltrim", 2, STEPS_MAX),
    (c"replace", 3, COMPARISONS_MAX),
    (c"rtrim", 2, STEPS_MAX),
    (c"trim", 2, STEPS_MAX),
    (c"unhex", 2, STEPS_MAX),
];

/// The subtype by which SQLite's other functions recognize JSON text.
const JSON_SUBTYPE: u32 = b'J' as u32;

/// Returns an SQLite result code.
pub(super) fn replace_builtins(raw: &Raw) -> c_int {
    let flags = ffi::SQLITE_UTF8 | ffi::SQLITE_DETERMINISTIC | ffi::SQLITE_INNOCUOUS;
    let mut codes = BOUNDED.iter().enumerate().map(|(index, (name, count, _))| {
        let flags = if *name == c"json_patch" { flags | ffi::SQLITE_RESULT_SUBTYPE } else { flags };
        let index: *mut c_void = without_provenance_mut(index);
        // SAFETY: the connection is open, and the user data is only ever read as a number.
        unsafe {
            ffi::sqlite3_create_function_v2(raw.db, name.as_ptr(), *count, flags, index, Some(call), None, None, None)
        }
    });
    let name = c"randomblob".as_ptr();
    let flags = ffi::SQLITE_UTF8 | ffi::SQLITE_INNOCUOUS;
    // SAFETY: the connection is open.
    codes.find(|code| *code != SQLITE_OK).unwrap_or_else(|| unsafe {
        ffi::sqlite3_create_function_v2(raw.db, name, 1, flags, null_mut(), Some(random_blob), None, None, None)
    })
}

/// The original holds a mutex of the process while it fills the blob, and every write to any database needs that mutex.
unsafe extern "C" fn random_blob(result: *mut sqlite3_context, _: c_int, arguments: *mut *mut sqlite3_value) {
    // SAFETY: there is one argument. SQLite takes over the block once all of it has been written.
    unsafe {
        let len = ffi::sqlite3_value_int64(*arguments).max(1);
        if len > i64::from(VALUE_BYTES_MAX) {
            return ffi::sqlite3_result_error_toobig(result);
        }
        let block = ffi::sqlite3_malloc(len as c_int);
        let mut filled = 0;
        if block.is_null() {
            return ffi::sqlite3_result_error_nomem(result);
        }
        while filled < len as usize {
            let Ok(more) = usize::try_from(libc::getrandom(block.byte_add(filled), len as usize - filled, 0)) else {
                ffi::sqlite3_free(block);
                return ffi::sqlite3_result_error_code(result, ffi::SQLITE_IOERR);
            };
            filled += more;
        }
        ffi::sqlite3_result_blob(result, block, len as c_int, Some(ffi::sqlite3_free));
    }
}

unsafe extern "C" fn call(result: *mut sqlite3_context, count: c_int, arguments: *mut *mut sqlite3_value) {
    // SAFETY: SQLite passes the number of arguments that the function was registered with, which is at least two.
    unsafe {
        let (name, _, limit) = BOUNDED[ffi::sqlite3_user_data(result).addr()];
        let arguments = std::slice::from_raw_parts(arguments, count as usize);
        let len = |index: usize| match ffi::sqlite3_value_type(arguments[index]) {
            ffi::SQLITE_TEXT | ffi::SQLITE_BLOB => ffi::sqlite3_value_bytes(arguments[index]) as u64,
            _ => 1,
        };
        // The keys of a patch are also compared with each other.
        let is_patch = name.to_bytes().ends_with(b"_patch");
        let cost = (len(0) + if is_patch { len(1) } else { 0 }) * len(1);
        let Some(context) = current() else { return ffi::sqlite3_result_error_code(result, ffi::SQLITE_MISUSE) };
        if cost > limit {
            context.explain(format!("the arguments of `{}` are too long", name.to_string_lossy()));
            return ffi::sqlite3_result_error_toobig(result);
        }
        // Small calls are frequent, and left to the progress handler.
        if (cost > 1 << 12 && !context.checkpoint()) || (cost > 1 << 20 && !context.leave_shared_thread()) {
            return ffi::sqlite3_result_error_code(result, ffi::SQLITE_INTERRUPT);
        }
        if let Err(code) = call_original(context, name, arguments, result) {
            ffi::sqlite3_result_error_code(result, code);
        }
    }
}

/// Sets the result, or the error's message. Fails with an SQLite result code.
unsafe fn call_original(
    context: &Context,
    name: &CStr,
    arguments: &[*mut sqlite3_value],
    result: *mut sqlite3_context,
) -> Result<(), c_int> {
    let mut builtins = context.builtins.borrow_mut();
    let raw = match &mut *builtins {
        Some(raw) => raw,
        none => none.insert(Raw::open(c":memory:", ffi::SQLITE_OPEN_READWRITE)?),
    };
    let parameters = if arguments.len() == 2 { "?, ?" } else { "?, ?, ?" };
    let statement = raw.prepare(&format!("SELECT {}({parameters})", name.to_string_lossy()))?;
    // SAFETY: the statement belongs to an open connection, and SQLite copies the values.
    unsafe {
        let mut bound = (1..).zip(arguments).map(|(at, value)| ffi::sqlite3_bind_value(statement, at, *value));
        let code = bound.find(|code| *code != SQLITE_OK).unwrap_or_else(|| ffi::sqlite3_step(statement));
        if code == ffi::SQLITE_ROW {
            ffi::sqlite3_result_value(result, ffi::sqlite3_column_value(statement, 0));
            if name == c"json_patch" {
                ffi::sqlite3_result_subtype(result, JSON_SUBTYPE);
            }
        } else {
            ffi::sqlite3_result_error(result, ffi::sqlite3_errmsg(raw.db), -1);
        }
        raw.finish(statement);
        if code == ffi::SQLITE_ROW { Ok(()) } else { Err(code) }
    }
}
