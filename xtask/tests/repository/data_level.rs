//! Ties the formats of a node's files to the level that decides whether an update can be taken back.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The code that writes to a node's data directory.
const FOLDERS: [&str; 5] =
    ["lib/files/src", "node/daemon/src", "runtime/image/src", "runtime/interfaces/src/stores", "storage/volume/src"];

/// Within those folders, the code whose files cannot keep an update from being taken back.
const WITHOUT_LEVEL: [&str; 3] = [
    // It writes only to a project.
    "runtime/image/src/pack",
    // An agent that does not know their version computes these files again.
    "node/daemon/src/storage/scrub",
    "storage/volume/src/checksums",
];

/// The formats of each level, from 1. A released level never changes.
const LEVELS: &[&[&str]] = &[
    &["copy.rs 1", "journal.rs 2", "mirrored.rs 1", "retained.rs 1", "state_file.rs 1", "store.rs 1"],
    // Also SQLite's own log, and databases at their paths.
    &["copy.rs 1", "journal.rs 2", "mirrored.rs 1", "record.rs 1", "retained.rs 1", "state_file.rs 1", "store.rs 1"],
];

/// Returns the number of the constant `name`.
fn constant(source: &str, name: &str) -> Option<usize> {
    let (_, rest) = source.split_once(&format!("const {name}:"))?;
    rest.split(['=', ';']).nth(1)?.trim_matches([' ', '"']).parse().ok()
}

fn collect_formats(folder: &Path, formats: &mut BTreeSet<String>) -> std::io::Result<()> {
    if WITHOUT_LEVEL.iter().any(|exempt| folder.ends_with(exempt)) {
        return Ok(());
    }
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.path().is_dir() {
            collect_formats(&entry.path(), formats)?;
        } else if let Ok(source) = fs::read_to_string(entry.path()) {
            let numbers = ["FORMAT", "VERSION"].into_iter().filter_map(|name| constant(&source, name));
            formats.extend(numbers.map(|number| format!("{} {number}", entry.file_name().display())));
        }
    }
    Ok(())
}

#[test]
fn a_new_format_on_nodes_has_a_new_data_level() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut formats = BTreeSet::new();
    for folder in FOLDERS {
        collect_formats(&root.join(folder), &mut formats).unwrap();
    }
    let level = constant(&fs::read_to_string(root.join("node/daemon/src/update.rs")).unwrap(), "DATA_LEVEL").unwrap();
    assert_eq!(Vec::from_iter(formats), LEVELS[level - 1], "see \"Data levels\" in docs/internals/agent-updates.md");
}
