//! Passes on the directory of SQLite's sources.

#![allow(clippy::print_stdout, reason = "build scripts talk to cargo through standard output")]

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // The headers may be those of SQLCipher, which are beside SQLite's.
    let headers = env::var_os("DEP_SQLITE3_INCLUDE").map(PathBuf::from);
    let directory = headers.map(|headers| headers.with_file_name("sqlite3"));
    match directory.filter(|directory| directory.join("sqlite3.c").is_file()) {
        Some(directory) => println!("cargo::rustc-env=DHOW_SQLITE_SOURCE={}", directory.display()),
        None => println!(
            "cargo::error=`libsqlite3-sys` does not offer its sources, from which Dhow builds a SQLite for guests: unset \
             `LIBSQLITE3_SYS_USE_PKG_CONFIG`, or turn off the feature `services`"
        ),
    }
}
