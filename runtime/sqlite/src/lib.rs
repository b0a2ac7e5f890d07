//! The C API of the SQLite that runs guests' statements.
//!
//! A node replaces SQLite's allocator and other settings of the whole library. A program that embeds a node may use
//! SQLite too, so `build.rs` compiles a second copy, whose symbols have a prefix.
//!
//! **Invariants.** It shares no symbol and no state with another SQLite in the process, and its compile-time options
//! come from `build.rs` alone.

use std::ffi::c_void;

pub use bindings::*;

#[allow(clippy::all, non_camel_case_types, non_snake_case, non_upper_case_globals, unreachable_pub)]
mod bindings {
    include!(concat!(env!("OUT_DIR"), "/bindings.rs"));
}

/// The destructor that makes SQLite copy a value.
#[allow(non_snake_case, reason = "it is a macro of the C API")]
pub fn SQLITE_TRANSIENT() -> sqlite3_destructor_type {
    // SAFETY: the address is not null, and SQLite compares it without calling it.
    Some(unsafe { std::mem::transmute::<isize, unsafe extern "C" fn(*mut c_void)>(-1) })
}
