//! Generates the macro `folder!`, which embeds all files below a folder of a language, sorted by path.
//!
//! `folder!("go/packages" => "go/drivers/")` puts a prefix before their paths. Folders that no code names take no room.

#![allow(clippy::disallowed_methods, reason = "only the library is pure")]

use std::io;
use std::path::Path;

macro_rules! languages {
    ($($name:ident),+ $(,)?) => {
        const FOLDERS: &[&str] = &["common", $(stringify!($name)),+];
    };
}
include!("list.rs");

/// The parts of a language that can be embedded. Cargo watches all that is below them, so tests, lint settings and
/// installed tools belong beside them.
const PARTS: [&str; 6] = ["build", "node", "packages", "released", "runtime", "templates"];

/// The endings of what tools and editors leave behind.
const LEFTOVERS: [&str; 9] =
    ["/node_modules", "/__pycache__", "/target", ".egg-info", ".wasm", ".orig", ".rej", "~", "#"];

/// Signs of tests and lint settings, which only a template passes on.
const CHECKS: [&str; 7] = ["/tests/", "/test_", "_test.", ".test.", "/biome.json", "/mypy.ini", "/ruff.toml"];

fn main() -> io::Result<()> {
    let mut rules = String::new();
    for folder in FOLDERS {
        for name in names(folder)? {
            let is_part = PARTS.contains(&name.as_str());
            // A module may start to name a part that did not exist before.
            if is_part || name.ends_with(".rs") {
                println!("cargo::rerun-if-changed={folder}/{name}");
            }
            if is_part {
                add_rules(&format!("{folder}/{name}"), &mut rules)?;
            }
        }
    }
    let out = std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR");
    std::fs::write(Path::new(&out).join("folder.rs"), format!("macro_rules! folder {{\n{rules}}}\n"))
}

/// Adds the macro's rules for a folder and for those below it. Returns the relative paths of its files.
fn add_rules(folder: &str, rules: &mut String) -> io::Result<Vec<String>> {
    let mut files = Vec::new();
    for name in names(folder)? {
        let path = format!("{folder}/{name}");
        let is_hidden = name.starts_with('.') && !name.ends_with(".in");
        let is_check = !path.contains("/templates/") && CHECKS.iter().any(|sign| path.contains(sign));
        if is_hidden || is_check || LEFTOVERS.iter().any(|ending| path.ends_with(ending)) {
            continue;
        }
        match Path::new(&path).is_dir() {
            true => files.extend(add_rules(&path, rules)?.iter().map(|file| format!("{name}/{file}"))),
            false => files.push(name),
        }
    }
    let list = files.iter().map(|file| format!("{file:?}")).collect::<Vec<_>>().join(", ");
    rules.push_str(&format!("({folder:?} $(=> $to:literal)?) => {{ layer!({folder:?} $(=> $to)?: {list}) }};\n"));
    Ok(files)
}

fn names(folder: &str) -> io::Result<std::collections::BTreeSet<String>> {
    std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
