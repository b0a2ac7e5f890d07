//! Reads the Wasmtime version from the lock file, because the crate does not export it.

use std::path::Path;

fn main() {
    // Read at run time: checkouts that share a target directory also share this compiled script.
    let manifest_dir = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets the variable");
    let lock = Path::new(&manifest_dir).join("../../Cargo.lock");
    println!("cargo::rerun-if-changed={}", lock.display());
    let text = std::fs::read_to_string(&lock).expect("the workspace has a lock file");
    let version = version_of(&text, "wasmtime").expect("the lock file lists wasmtime");
    println!("cargo::rustc-env=DHOW_WASMTIME_VERSION={version}");
}

/// The version of a package: the line after its name.
fn version_of<'a>(lock: &'a str, package: &str) -> Option<&'a str> {
    let name = format!("name = \"{package}\"");
    let mut lines = lock.lines().skip_while(|line| *line != name);
    lines.nth(1)?.strip_prefix("version = \"")?.strip_suffix('"')
}
