//! Compiles SQLite with a prefix on all of its symbols, and adapts the bindings of `libsqlite3-sys` to that prefix.

#![allow(clippy::print_stdout, reason = "build scripts talk to cargo through standard output")]

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

const PREFIX: &str = "dhow_";

/// Guests' statements and stored databases rely on these options.
const OPTIONS: [&str; 19] = [
    "SQLITE_CORE",
    "SQLITE_DEFAULT_FOREIGN_KEYS",
    "SQLITE_ENABLE_API_ARMOR",
    "SQLITE_ENABLE_COLUMN_METADATA",
    "SQLITE_ENABLE_DBSTAT_VTAB",
    "SQLITE_ENABLE_FTS3",
    "SQLITE_ENABLE_FTS3_PARENTHESIS",
    "SQLITE_ENABLE_FTS5",
    "SQLITE_ENABLE_JSON1",
    "SQLITE_ENABLE_LOAD_EXTENSION",
    "SQLITE_ENABLE_MATH_FUNCTIONS",
    "SQLITE_ENABLE_RTREE",
    "SQLITE_ENABLE_STAT4",
    "SQLITE_SOUNDEX",
    "SQLITE_THREADSAFE",
    "SQLITE_USE_URI",
    "HAVE_ISNAN",
    "HAVE_LOCALTIME_R",
    "HAVE_USLEEP",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let source = Path::new(dhow_sqlite_source::DIRECTORY);
    let out = PathBuf::from(env::var("OUT_DIR")?);

    let bindings = fs::read_to_string(source.join("bindgen_bundled_version.rs"))?;
    fs::write(out.join("bindings.rs"), bindings.lines().map(adapt).collect::<String>())?;

    let amalgamation = fs::read(source.join("sqlite3.c"))?;
    let unit = out.join("prefixed.c");
    fs::write(&unit, renames(&String::from_utf8_lossy(&amalgamation)) + "#include \"sqlite3.c\"\n")?;
    let mut build = cc::Build::new();
    for option in OPTIONS {
        build.define(option, "1");
    }
    build.file(unit).include(source).warnings(false).try_compile("dhow_sqlite3")?;
    Ok(())
}

/// Returns a macro for each name in a declaration with `SQLITE_API`, which all exported symbols have.
fn renames(amalgamation: &str) -> String {
    let declarations = amalgamation.lines().filter(|line| line.starts_with("SQLITE_API"));
    let names: BTreeSet<&str> = declarations.flat_map(sqlite_names).collect();
    names.into_iter().map(|name| format!("#define {name} {PREFIX}{name}\n")).collect()
}

/// Gives a function or variable the name of its prefixed symbol.
fn adapt(line: &str) -> String {
    let item = line.trim_start();
    let is_symbol = item.starts_with("pub fn ") || item.starts_with("pub static ");
    match sqlite_names(item).next().filter(|_| is_symbol) {
        Some(name) => format!("#[link_name = \"{PREFIX}{name}\"]\n{line}\n"),
        // Older bindings predate the edition 2024.
        None if item.starts_with("extern \"C\" {") => format!("unsafe {item}\n"),
        None => format!("{line}\n"),
    }
}

fn sqlite_names(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| word.starts_with("sqlite3"))
}
