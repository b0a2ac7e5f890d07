//! Lists through client-go, which asks for compressed protobuf and decodes it.

use super::sides::median;
use crate::cluster::root;
use anyhow::{Context as _, ensure};
use dhow_client::Config;
use std::io::ErrorKind;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The built program of `tests/clients/go/lists`.
pub(super) struct Lister(TempDir);

impl Lister {
    /// Builds the program, or reports that Go is missing.
    pub(super) fn build() -> anyhow::Result<Option<Self>> {
        let dir = tempfile::tempdir()?;
        let mut go = Command::new("go");
        go.current_dir(root().join("tests/clients/go")).args(["build", "-o"]).arg(dir.path()).arg("./lists");
        let status = match go.status() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                println!("SKIPPED: lists through client-go: install Go");
                return Ok(None);
            }
            status => status.context("running `go`")?,
        };
        ensure!(status.success(), "building tests/clients/go/lists failed");
        Ok(Some(Self(dir)))
    }

    /// Returns the median time of `lists` lists of at least `items` ConfigMaps, in milliseconds.
    pub(super) fn list(&self, config: &Config, lists: usize, items: u64, flags: &[&str]) -> anyhow::Result<f64> {
        let output = Command::new(self.0.path().join("lists"))
            .args(["-server", &config.server])
            .args(["-token", config.token.as_deref().unwrap_or_default()])
            .args(["-ca", config.ca_pem.as_deref().unwrap_or_default()])
            .args(["-lists", &lists.to_string(), "-items", &items.to_string()])
            .args(flags)
            .stderr(Stdio::inherit())
            .output()?;
        ensure!(output.status.success(), "the list through client-go failed");
        let times = String::from_utf8(output.stdout)?.lines().map(str::parse).collect::<Result<_, _>>()?;
        median(times).context("client-go printed no times")
    }
}
