//! Writes the command-line reference, which the built binary generates from its help.

use crate::cargo;
use anyhow::{Context as _, bail};
use std::fs;
use std::path::Path;
use std::process::Command;

const REFERENCE: &str = "docs/reference/cli.md";

/// Writes the reference, or with `check` compares it with the committed one.
pub fn reference(check: bool) -> anyhow::Result<String> {
    let fresh = output(Command::new(cargo::build("dev")?).args(["reference", "markdown"]))?;
    let path = cargo::root()?.join(REFERENCE);
    if check {
        if fs::read(&path).with_context(|| format!("reading `{REFERENCE}`"))? != fresh {
            bail!("{REFERENCE} is out of date: run `cargo xtask docs`");
        }
        return Ok(format!("{REFERENCE} is up to date"));
    }
    fs::create_dir_all(path.parent().context("the reference has a parent directory")?).context("creating `docs`")?;
    fs::write(&path, fresh).with_context(|| format!("writing `{REFERENCE}`"))?;
    Ok(format!("{REFERENCE} written"))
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
