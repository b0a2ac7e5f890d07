//! Carries the listening sockets of this process's nodes across a restart, through systemd or a starter.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use dhow_node::Node;
use dhow_node::update::{InheritedSockets, Installed, StarterLink, Successor, systemd};
use futures_util::future::{join_all, try_join_all};

use crate::output;
use crate::signals::{self, StopSignal};

/// The longest time for which a new binary compiles before the old one stops. It compiles the rest when it has started.
/// The units' `TimeoutStopSec` includes it.
const COMPILE_MAX: Duration = Duration::from_secs(90);

/// This process's part in the previous restart and the next one.
pub(super) struct Restarts {
    inherited: InheritedSockets,
    /// Set if this process replaces one that had open ports.
    has_inherited: bool,
    starter: Option<StarterLink>,
    installed: Installed,
}

impl Restarts {
    /// Takes the sockets of the previous process, and the link to the starter if they came from one.
    pub(super) fn new(sockets: Vec<OwnedFd>, starter: Option<StarterLink>) -> Self {
        let inherited = InheritedSockets::new(sockets);
        Self { has_inherited: !inherited.is_empty(), inherited, starter, installed: Installed::of_process() }
    }

    /// Returns the sockets for a node's options.
    pub(super) fn inherited(&self) -> Option<InheritedSockets> {
        self.has_inherited.then(|| self.inherited.clone())
    }

    /// Returns the link to the starter, if there is one.
    pub(super) fn starter(&self) -> Option<&StarterLink> {
        self.starter.as_ref()
    }

    /// Prepares the nodes for the next process, if the signal is systemd's request to restart. Another signal ends that.
    pub(super) async fn handle_signal(&self, signal: StopSignal, nodes: &[Node], grace: Duration) {
        if signal != StopSignal::Interrupt || !systemd::has_store() {
            return;
        }
        let prepare = async {
            match self.installed.successor().await {
                Successor::Same => {}
                Successor::Replaced(binary) => compile(nodes, binary).await,
                Successor::Unable => {
                    return tracing::warn!("closing the ports: the installed binary does not run, or is too old");
                }
            }
            self.hand_over(nodes, grace).await;
        };
        tokio::select! {
            () = prepare => {}
            _ = signals::stop_signal() => {}
        }
    }

    /// Handles a signal that has come before any node runs. A restart passes the inherited sockets on.
    pub(super) async fn abandon_start(&self, signal: std::io::Result<StopSignal>) -> anyhow::Result<()> {
        self.handle_signal(signal.context("waiting for signals")?, &[], Duration::ZERO).await;
        Ok(())
    }

    /// Stops the nodes' slow Pods, and then stores their sockets. It does nothing under a starter of an earlier release.
    pub(super) async fn hand_over(&self, nodes: &[Node], grace: Duration) {
        if self.starter().is_some_and(|starter| !starter.keeps_sockets()) {
            return;
        }
        join_all(nodes.iter().map(|node| node.stop_slow_pods(grace))).await;
        let open = join_all(nodes.iter().map(|node| node.hand_over(grace))).await;
        let sockets: Vec<OwnedFd> = open.into_iter().flatten().chain(self.inherited.take_all()).collect();
        match &self.starter {
            Some(starter) => starter.store_sockets(&sockets),
            None => systemd::store_sockets(&sockets),
        }
    }
}

/// An agent that fails to start returns its sockets, so that the starter can give them to the previous version.
impl Drop for Restarts {
    fn drop(&mut self) {
        if let Some(starter) = &self.starter {
            starter.store_sockets(&self.inherited.take_all());
        }
    }
}

async fn compile(nodes: &[Node], binary: &Path) {
    output::note(format!("compiling the programs for the new `{}`", binary.display()));
    let all = try_join_all(nodes.iter().map(|node| node.compile_for(binary)));
    match tokio::time::timeout(COMPILE_MAX, all).await {
        Ok(Ok(_)) => {}
        Ok(Err(why)) => tracing::warn!(why, "restarting without compiled code for all programs"),
        Err(_) => tracing::warn!(limit = ?COMPILE_MAX, "restarting before all programs are compiled"),
    }
}
