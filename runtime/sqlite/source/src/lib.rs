//! Tells the build script of `dhow-sqlite` where the sources of SQLite are.
//!
//! It is a crate of its own because Cargo passes the location only to normal dependents of `libsqlite3-sys`.

/// The directory of the `libsqlite3-sys` package with `sqlite3.c` and its bindings.
pub const DIRECTORY: &str = env!("DHOW_SQLITE_SOURCE");
