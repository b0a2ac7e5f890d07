//! Runs the scripts in `benches/templates`, which measure JavaScript and Python applications beside their usual servers.
//!
//! Needs `wrk`, `npm` and Python 3.15.

use crate::cluster::{binary, root};
use anyhow::{Context as _, ensure};
use std::process::Command;

pub(crate) fn run(script: &str, options: &[String]) -> anyhow::Result<()> {
    let is_missing = |tool: &&str| Command::new(tool).arg("--version").output().is_err();
    if let Some(tool) = ["wrk", "npm", "python3"].into_iter().find(is_missing) {
        println!("SKIPPED: `{script}` needs `{tool}`");
        return Ok(());
    }
    let mut python = Command::new("python3");
    python.arg("-B").arg(root().join("benches/templates").join(script)).arg(binary()?).args(options);
    let status = python.status().context("running `python3`")?;
    ensure!(status.success(), "`{script}` exited with {status}");
    Ok(())
}
