//! Checks that the committed program was built from the committed sources.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

/// More would be carried by every node for little.
const WASM_BYTES_MAX: usize = 1_200_000;

#[test]
fn the_program_is_built_from_the_sources_beside_it() {
    check("", "guest/", "toolbox.wasm", &dhow_toolbox::wasm());
    check("static/", "", "static.wasm", &dhow_toolbox::static_server::wasm());
}

/// `home` holds `build.sh` and `built.txt`, and `sources` is relative to it.
fn check(home: &str, sources: &str, name: &str, wasm: &[u8]) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(home);
    let record = fs::read_to_string(dir.join("built.txt")).unwrap();
    let recorded: BTreeMap<PathBuf, String> = record
        .lines()
        .map(|line| line.split_once("  ").unwrap())
        .map(|(hash, name)| (PathBuf::from(name), hash.to_owned()))
        .collect();
    let hash = |bytes: &[u8]| Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut found = BTreeMap::from([(PathBuf::from(name), hash(wasm))]);
    let mut open = ["src", "Cargo.toml", "Cargo.lock"].map(|path| Path::new(sources).join(path)).to_vec();
    while let Some(path) = open.pop() {
        if dir.join(&path).is_dir() {
            let entries = fs::read_dir(dir.join(&path)).unwrap();
            open.extend(entries.map(|entry| path.join(entry.unwrap().file_name())));
            continue;
        }
        let bytes = fs::read(dir.join(&path)).unwrap();
        found.insert(path, hash(&bytes));
    }
    assert_eq!(found, recorded, "run `runtime/toolbox/{home}build.sh`");
    assert!(wasm.len() < WASM_BYTES_MAX, "{} bytes", wasm.len());
}
