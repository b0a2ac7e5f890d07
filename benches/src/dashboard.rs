//! The dashboard's speed in a real browser: the size of the first page, the time until it is usable with many Pods, its
//! responsiveness during a rollout, and the time until a change appears.
//!
//! Needs `node`, `chromium`, and `npm ci` in `dashboard/web`. The measurements are in `dashboard/web/tests/speed.mjs`,
//! which shares its set-up with the browser tests.

use crate::cluster::{binary, root};
use anyhow::{Context as _, ensure};
use std::process::Command;

/// Measures with this many Pods, a tenth of which are rolled out.
pub(crate) fn measure(pods: u32) -> anyhow::Result<()> {
    let web = root().join("dashboard/web");
    if !web.join("node_modules/playwright-core").exists() {
        crate::figure("dashboard", "skipped: run `npm ci` in dashboard/web");
        return Ok(());
    }
    let mut node = Command::new("node");
    node.args(["tests/speed.mjs", &pods.to_string()]).current_dir(web).env("DHOW", binary()?);
    let status = node.status().context("running `node`")?;
    ensure!(status.success(), "the dashboard's benchmark exited with {status}");
    Ok(())
}
