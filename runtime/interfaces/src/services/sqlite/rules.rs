//! Decides what a statement may do, as SQLite's authorizer.

use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::atomic::Ordering;

use dhow_sqlite as ffi;

use super::task::current;

/// Pragmas that only read, or that change only the database file.
const PLAIN_PRAGMAS: &str = "application_id collation_list compile_options data_version database_list \
    foreign_key_check foreign_key_list freelist_count function_list incremental_vacuum index_info index_list \
    index_xinfo integrity_check module_list optimize page_count pragma_list quick_check schema_version shrink_memory \
    table_info table_list table_xinfo user_version wal_checkpoint";
/// Pragmas that change the connection if they have a value.
const SETTINGS: &str = "analysis_limit auto_vacuum automatic_index busy_timeout cache_size cache_spill \
    checkpoint_fullfsync defer_foreign_keys encoding foreign_keys fullfsync ignore_check_constraints journal_mode \
    journal_size_limit legacy_alter_table max_page_count mmap_size page_size query_only read_uncommitted \
    recursive_triggers reverse_unordered_selects secure_delete synchronous temp_store trusted_schema wal_autocheckpoint";
/// Pragmas that may be read, and set to the value that they have.
const FIXED: [(&str, &[&str]); 1] = [("locking_mode", &["normal"])];
/// The first loads native code, and the second takes a pointer to it.
const DENIED_FUNCTIONS: [&str; 2] = ["load_extension", "fts3_tokenizer"];

/// The authorizer's state for one connection.
#[derive(Default)]
pub(super) struct Rules {
    /// The connection has settings or temporary objects, which another instance must not inherit.
    pub(super) customized: Cell<bool>,
    /// A migration runs, in a transaction that its file must not end.
    pub(super) migrating: Cell<bool>,
    /// The statement sets a pragma that the connection has to follow up.
    pub(super) pragma: Cell<Option<Pragma>>,
    /// The statement's effect on foreign keys, which a migration has to follow up.
    pub(super) key_effect: Cell<Option<KeyEffect>>,
    /// The first table of the main database that a newly compiled statement changes.
    pub(super) changed_table: Cell<Option<String>>,
}

/// Whether a connection enforces foreign keys and runs their actions.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ForeignKeys {
    /// Spin's default.
    On,
    /// SQLite's default.
    Off,
}

impl ForeignKeys {
    /// Reads the pragma's value as SQLite does.
    fn parse(value: &str) -> Self {
        let is_nonzero = value.bytes().take_while(u8::is_ascii_digit).any(|digit| digit != b'0');
        let is_on = is_nonzero || ["on", "yes", "true"].iter().any(|word| word.eq_ignore_ascii_case(value));
        if is_on { Self::On } else { Self::Off }
    }
}

pub(super) enum KeyEffect {
    Sets(ForeignKeys),
    DropsTable(String),
    AltersTable,
}

pub(super) enum Pragma {
    /// It was skipped for this schema, because no connection can enter or leave WAL mode by itself.
    JournalMode(String),
    Synchronous,
    IntegrityCheck,
}

#[derive(Debug, PartialEq)]
enum Verdict {
    Allow,
    /// It is allowed, and changes the connection.
    Customize,
    Skip,
    Deny(String),
}

struct Action<'a> {
    code: c_int,
    first: Option<&'a str>,
    second: Option<&'a str>,
    database: Option<&'a str>,
}

fn judge(Action { code, first, second, database }: Action<'_>, migrating: bool) -> Verdict {
    match code {
        ffi::SQLITE_ATTACH => Verdict::Customize,
        ffi::SQLITE_PRAGMA => judge_pragma(&first.unwrap_or_default().to_ascii_lowercase(), second),
        ffi::SQLITE_FUNCTION => match second {
            Some(name) if DENIED_FUNCTIONS.iter().any(|denied| denied.eq_ignore_ascii_case(name)) => {
                Verdict::Deny(format!("the function `{name}` is not allowed"))
            }
            _ => Verdict::Allow,
        },
        ffi::SQLITE_TRANSACTION if migrating && first == Some("ROLLBACK") => {
            Verdict::Deny("a migration cannot roll back".to_owned())
        }
        ffi::SQLITE_TRANSACTION if migrating => Verdict::Skip,
        // Every temporary object is inserted into the schema table of `temp`.
        ffi::SQLITE_INSERT if database == Some("temp") => Verdict::Customize,
        _ => Verdict::Allow,
    }
}

fn judge_pragma(name: &str, value: Option<&str>) -> Verdict {
    let is_in = |list: &str| list.split(' ').any(|listed| listed == name);
    let keeps = |values: &[&str]| value.is_none_or(|value| values.iter().any(|kept| kept.eq_ignore_ascii_case(value)));
    if is_in(PLAIN_PRAGMAS) || FIXED.iter().any(|(fixed, values)| *fixed == name && keeps(values)) {
        Verdict::Allow
    } else if is_in(SETTINGS) {
        if value.is_some() { Verdict::Customize } else { Verdict::Allow }
    } else {
        Verdict::Deny(format!("`PRAGMA {name}` is not allowed"))
    }
}

pub(super) unsafe extern "C" fn authorize(
    _: *mut c_void,
    code: c_int,
    first: *const c_char,
    second: *const c_char,
    database: *const c_char,
    _: *const c_char,
) -> c_int {
    let Some(context) = current() else { return ffi::SQLITE_DENY };
    // SAFETY: SQLite passes C strings or null. Names from a corrupt schema need not be UTF-8.
    let text = |text: *const c_char| (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_string_lossy());
    let [first, second, database] = [first, second, database].map(text);
    let action = Action { code, first: first.as_deref(), second: second.as_deref(), database: database.as_deref() };
    let is = |text: Option<&str>, name| text.is_some_and(|text| text.eq_ignore_ascii_case(name));
    if code == ffi::SQLITE_PRAGMA && (is(action.first, "integrity_check") || is(action.first, "quick_check")) {
        context.rules.pragma.set(Some(Pragma::IntegrityCheck));
    } else if code == ffi::SQLITE_PRAGMA
        && let Some(value) = action.second
    {
        // SQLite accepts any prefix of a mode.
        let concerns_wal = || value.starts_with(['w', 'W']) || context.places().iter().any(|place| place.wants_log());
        if is(action.first, "journal_mode") && concerns_wal() {
            context.rules.pragma.set(Some(Pragma::JournalMode(action.database.unwrap_or("main").to_owned())));
            return ffi::SQLITE_IGNORE;
        } else if is(action.first, "synchronous") {
            context.rules.pragma.set(Some(Pragma::Synchronous));
        } else if is(action.first, "foreign_keys") {
            context.rules.key_effect.set(action.second.map(ForeignKeys::parse).map(KeyEffect::Sets));
            context.container.knows_of_keys.fetch_or(!context.rules.migrating.get(), Ordering::Relaxed);
        }
    } else if code == ffi::SQLITE_DROP_TABLE && action.database == Some("main") {
        context.rules.key_effect.set(action.first.map(str::to_owned).map(KeyEffect::DropsTable));
    } else if code == ffi::SQLITE_ALTER_TABLE {
        context.rules.key_effect.set(Some(KeyEffect::AltersTable));
    } else if matches!(code, ffi::SQLITE_INSERT | ffi::SQLITE_UPDATE | ffi::SQLITE_DELETE)
        && action.database == Some("main")
    {
        let earlier = context.rules.changed_table.take();
        context.rules.changed_table.set(earlier.or_else(|| action.first.map(str::to_owned)));
    }
    match judge(action, context.rules.migrating.get()) {
        Verdict::Allow => ffi::SQLITE_OK,
        Verdict::Customize => {
            context.rules.customized.set(true);
            ffi::SQLITE_OK
        }
        Verdict::Skip => ffi::SQLITE_IGNORE,
        Verdict::Deny(reason) => {
            context.explain(reason);
            ffi::SQLITE_DENY
        }
    }
}
