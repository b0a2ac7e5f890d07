//! The Hono and Flask templates beside workerd and gunicorn: processor time of a request, memory of idle applications,
//! and mixed requests to reused instances.
//!
//! Needs `wrk`, `npm` and Python 3.11. The measurements are in `benches/templates/measure.py`, which has more options.

use crate::cluster::{binary, root};
use anyhow::{Context as _, ensure};
use std::process::Command;

pub(crate) fn measure(rounds: usize, seconds: u32) -> anyhow::Result<()> {
    let is_missing = |tool: &&str| Command::new(tool).arg("--version").output().is_err();
    if let Some(tool) = ["wrk", "npm", "python3"].into_iter().find(is_missing) {
        println!("SKIPPED: the templates need `{tool}`");
        return Ok(());
    }
    let mut python = Command::new("python3");
    python.arg("-B").arg(root().join("benches/templates/measure.py")).arg(binary()?);
    python.args([format!("--rounds={rounds}"), format!("--seconds={seconds}")]);
    let status = python.status().context("running `python3`")?;
    ensure!(status.success(), "the templates' benchmark exited with {status}");
    Ok(())
}
