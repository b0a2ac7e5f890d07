//! The Node.js runtime, which a release carries so that its users need no compiler.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::{list, read};
use crate::cargo;

pub(super) type Files = Vec<(String, Vec<u8>)>;

pub(super) fn build() -> anyhow::Result<Files> {
    let scratch = tempfile::tempdir()?;
    // The script refuses a folder that exists, even an empty one.
    let out = scratch.path().join("runtime");
    let script = cargo::root()?.join("languages/javascript/node/runtime/make.mjs");
    cargo::check(Command::new("node").arg(script).arg(&out)).context("building the Node.js runtime")?;
    below(&out)
}

fn below(folder: &Path) -> anyhow::Result<Files> {
    let mut files = Vec::new();
    for name in list(folder)? {
        let path = folder.join(&name);
        match path.is_dir() {
            true => files.extend(below(&path)?.into_iter().map(|(file, bytes)| (format!("{name}/{file}"), bytes))),
            false => files.push((name, read(&path)?)),
        }
    }
    Ok(files)
}
