//! Runs a cluster from the built binary for the duration of a task.

use anyhow::{Context as _, bail};
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::cargo::{self, check};

/// The process ends, by its id, when this value goes.
pub(crate) struct Cluster {
    process: Child,
    dhow: PathBuf,
    kubeconfig: PathBuf,
}

impl Cluster {
    /// Starts `dhow up` with its data in `data`, and returns when it is ready.
    pub(crate) fn start(dhow: &Path, data: &Path, args: &[&str], say: &impl Fn(&str)) -> anyhow::Result<Cluster> {
        let mut process = Command::new(dhow)
            .args(["up", "--data-dir"])
            .arg(data)
            .args(args)
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("starting `{}`", dhow.display()))?;
        let out = process.stdout.take().context("the cluster's output is piped")?;
        let cluster = Cluster { process, dhow: dhow.to_owned(), kubeconfig: data.join("dhow.kubeconfig") };
        wait_until_ready(BufReader::new(out), say)?;
        Ok(cluster)
    }

    /// The file by which clients find it.
    pub(crate) fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Runs a command of `dhow` as a client, in the workspace's directory.
    pub(crate) fn client(&self, args: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(&self.dhow);
        check(command.current_dir(cargo::root()?).env("KUBECONFIG", &self.kubeconfig).args(args))
    }

    /// Waits until somebody ends it.
    pub(crate) fn wait(&mut self) -> anyhow::Result<()> {
        self.process.wait().context("waiting for the cluster")?;
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // It may have ended by itself: then there is nothing to end, and nothing to reap.
        let _ended = self.process.kill();
        let _reaped = self.process.wait();
    }
}

fn wait_until_ready(out: impl std::io::BufRead, say: &impl Fn(&str)) -> anyhow::Result<()> {
    for line in out.lines() {
        let line = line.context("reading the cluster's output")?;
        say(&line);
        if line.starts_with("ready: ") {
            return Ok(());
        }
    }
    bail!("the cluster exited before it was ready")
}
