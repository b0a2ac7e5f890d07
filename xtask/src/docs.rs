//! Writes the upgrade notes, and the command-line reference, which the built binary generates from its help.

mod changes;

use crate::cargo;
use anyhow::{Context as _, bail};
use std::fs;
use std::path::Path;
use std::process::Command;

const REFERENCE: &str = "docs/reference/cli.md";

/// Writes all generated files, or with `check` compares them with the committed ones.
pub fn all(check: bool) -> anyhow::Result<String> {
    let changes = changes(check)?;
    let fresh = output(Command::new(cargo::build("dev")?).args(["reference", "markdown"]))?;
    Ok(format!("{changes}\n{}", update(REFERENCE, &fresh, check)?))
}

/// Writes or compares only the files that follow from the table of changes, which needs no binary.
pub fn changes(check: bool) -> anyhow::Result<String> {
    let mut results = Vec::new();
    for (file, fresh) in changes::generate(cargo::root()?)? {
        results.push(update(file, fresh.as_bytes(), check)?);
    }
    Ok(results.join("\n"))
}

/// Leaves a current file alone, because a rewritten source would be compiled again.
fn update(file: &str, fresh: &[u8], check: bool) -> anyhow::Result<String> {
    let path = cargo::root()?.join(file);
    if fs::read(&path).is_ok_and(|committed| committed == fresh) {
        return Ok(format!("{file} is up to date"));
    }
    if check {
        bail!("{file} is out of date: run `cargo xtask docs`");
    }
    fs::write(&path, fresh).with_context(|| format!("writing `{file}`"))?;
    Ok(format!("{file} written"))
}

/// Writes a manual page for each verb.
pub fn manual(dir: &Path) -> anyhow::Result<String> {
    manual_of(&cargo::build("dev")?, dir)?;
    Ok(format!("manual pages written to {}", dir.display()))
}

/// Writes the manual pages of a binary.
fn manual_of(binary: &Path, dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("creating the directory `{}`", dir.display()))?;
    cargo::check(Command::new(binary).args(["reference", "man"]).arg(dir))
}

/// What a command prints.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?} exited with {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(output.stdout)
}
