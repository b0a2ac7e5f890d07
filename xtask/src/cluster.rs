//! Runs a cluster from the built binary for the duration of a task.

use anyhow::{Context as _, bail};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::cargo::{self, check};
use crate::docs;

/// The process ends, by its id, when this value goes.
pub(crate) struct Cluster {
    process: Process,
    url: String,
    dhow: PathBuf,
    kubeconfig: PathBuf,
}

impl Cluster {
    /// Starts `dhow up` with its data in `data`, and returns when it is ready.
    pub(crate) fn start(dhow: &Path, data: &Path, args: &[&str], say: &impl Fn(&str)) -> anyhow::Result<Cluster> {
        let (process, url) = Process::start(Command::new(dhow).args(["up", "--data-dir"]).arg(data).args(args), say)?;
        Ok(Cluster { process, url, dhow: dhow.to_owned(), kubeconfig: data.join("dhow.kubeconfig") })
    }

    /// Starts a `dhow agent` command with this cluster's address and a new token, and returns when it is ready.
    pub(crate) fn join(&self, agent: &mut Command, say: &impl Fn(&str)) -> anyhow::Result<Process> {
        let mut create = Command::new(&self.dhow);
        let token = docs::output(create.env("KUBECONFIG", &self.kubeconfig).args(["token", "create", "--agent"]))?;
        agent.args(["--server", &self.url]).env("DHOW_TOKEN", String::from_utf8(token)?.trim());
        Ok(Process::start(agent, say)?.0)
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
        self.process.0.wait().context("waiting for the cluster")?;
        Ok(())
    }
}

/// A child process that is killed when this value is dropped.
pub(crate) struct Process(Child);

impl Process {
    /// Starts `dhow` and waits for its `ready:` line. Also returns the first word after that prefix.
    pub(crate) fn start(command: &mut Command, say: &impl Fn(&str)) -> anyhow::Result<(Self, String)> {
        let program = Path::new(command.get_program()).display().to_string();
        let mut process =
            Self(command.stdout(Stdio::piped()).spawn().with_context(|| format!("starting `{program}`"))?);
        for line in BufReader::new(process.0.stdout.take().context("the output is piped")?).lines() {
            let line = line.with_context(|| format!("reading the output of `{program}`"))?;
            say(&line);
            if let Some(rest) = line.strip_prefix("ready: ") {
                return Ok((process, rest.split(' ').next().unwrap_or_default().to_owned()));
            }
        }
        bail!("`{program}` exited before it was ready")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself: then there is nothing to end, and nothing to reap.
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}
