//! Runs a cluster from the built binary for the duration of a task.

use anyhow::Context as _;
use dhow_testing::{Dhow, Launch, Node};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cargo::{self, check};
use crate::docs;

/// Long enough for an unoptimized or emulated binary on a busy machine.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(600);

/// A running `dhow up`, which is killed on drop.
pub(crate) struct Cluster {
    node: Node,
    dhow: Dhow<'static>,
    kubeconfig: PathBuf,
}

impl Cluster {
    /// Starts `dhow up` with its data in `data`, and returns when it is ready.
    pub(crate) fn start(dhow: &Path, data: &Path, args: &[&str], say: &impl Fn(&str)) -> anyhow::Result<Cluster> {
        let dhow = Dhow::new(dhow);
        let node = dhow.launch(["up"], data).args(args).start_within(START_TIMEOUT, say)?;
        Ok(Cluster { node, dhow, kubeconfig: data.join("dhow.kubeconfig") })
    }

    /// Prepares an agent of this cluster, with a new token.
    pub(crate) fn agent(&self, dhow: &Dhow<'_>, data: &Path) -> anyhow::Result<Launch> {
        let token = docs::output(self.dhow.client(&self.kubeconfig).args(["token", "create", "--agent"]))?;
        Ok(dhow.agent(data, self.node.ready()).env("DHOW_TOKEN", String::from_utf8(token)?.trim()))
    }

    /// The file by which clients find it.
    pub(crate) fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// Runs a command of `dhow` as a client, in the workspace's directory.
    pub(crate) fn client(&self, args: &[&str]) -> anyhow::Result<()> {
        check(self.dhow.client(&self.kubeconfig).current_dir(cargo::root()?).args(args))
    }

    /// Waits until the process exits.
    pub(crate) fn wait(&mut self) -> anyhow::Result<()> {
        self.node.wait().map(drop).context("waiting for the cluster")
    }
}
