//! The flags for updates, and the roles that they give the process.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use dhow_fleet::Unable;
use dhow_image::release::{ReleaseKey, Variant};
use dhow_node::Node;
use dhow_node::update::{self, Invocation, Role, Updates, systemd};

use crate::verbs::serve::restart::Restarts;

/// Added to the grace period at a switch, for killing containers and writing their statuses.
const LAST_WRITES: Duration = Duration::from_millis(400);
/// A starter of 0.4 kills its agent 11 s after the request to stop, unless it has `--update-grace-seconds`.
const OLD_STARTER_GRACE: Duration = Duration::from_secs(9);

/// The archive of a release that replaces this binary. Custom builds are published under the small agent's name, whatever
/// their features.
const VARIANT: Variant = match (cfg!(feature = "control"), cfg!(feature = "slim")) {
    (true, _) => Variant::Full,
    (false, true) => Variant::Slim,
    (false, false) => Variant::Small,
};

#[derive(clap::Args)]
pub(super) struct UpdateArgs {
    /// Let the cluster restart this agent, and update it to releases signed by this public key (PEM); can be repeated
    #[arg(long = "update-key", value_name = "FILE")]
    update_keys: Vec<PathBuf>,
    /// The longest time that containers get to exit when the cluster updates or restarts the agent [default: --shutdown-grace-seconds]
    #[arg(long, value_name = "SECONDS")]
    update_grace_seconds: Option<u32>,
}

impl UpdateArgs {
    fn grace(&self, usual: Duration) -> Duration {
        self.update_grace_seconds.map_or(usual, |seconds| Duration::from_secs(seconds.into()))
    }

    fn keys(&self) -> anyhow::Result<Vec<ReleaseKey>> {
        self.update_keys.iter().map(|path| ReleaseKey::read(path).context("reading --update-key")).collect()
    }

    /// Returns the exit code of a starter or a description, or `None` if this process is to be the agent.
    pub(super) fn run_other_role(
        &self,
        data_dir: &Path,
        grace: Duration,
        agent: &Invocation,
    ) -> anyhow::Result<Option<u8>> {
        match Role::of_process() {
            _ if self.update_keys.is_empty() => Ok(None),
            Role::Child | Role::Probe => Ok(None),
            Role::Describe => update::describe().map(|()| Some(0)).context("describing this binary"),
            Role::First => {
                self.keys()?;
                update::run_starter(data_dir, self.grace(grace), agent)
                    .with_context(|| format!("starting an agent in `{}`", data_dir.display()))
            }
        }
    }

    pub(super) async fn connect(&self) -> anyhow::Result<(Updates, Restarts)> {
        let without_starter = |unable| (Updates::Off(unable), Restarts::new(systemd::take_sockets(), None));
        if self.update_keys.is_empty() {
            return Ok(without_starter(Unable::NoKey));
        }
        if Role::of_process() != Role::Child {
            tracing::warn!("this node cannot be updated: {}", Unable::Emulated.explain());
            return Ok(without_starter(Unable::Emulated));
        }
        let (link, sockets) = update::StarterLink::connect().await.context("connecting to the starter")?;
        let restarts = Restarts::new(sockets, Some(link.clone()));
        Ok((Updates::On(link, VARIANT, self.keys()?), restarts))
    }

    /// Stops the node for its successor, as a signal would, but does not wait for a lost control node.
    pub(super) async fn make_way(&self, node: Node, restarts: &Restarts, usual: Duration) {
        let is_old = restarts.starter().is_some_and(|link| link.protocol() == 1);
        let grace = self.grace(if is_old { usual.min(OLD_STARTER_GRACE) } else { usual });
        restarts.hand_over(std::slice::from_ref(&node), grace).await;
        let _in_time = tokio::time::timeout(grace + LAST_WRITES, node.stop_containers(grace)).await;
        node.stop_now().await;
    }
}
