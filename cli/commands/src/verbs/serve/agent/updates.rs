//! The flags for updates, and the roles that they give the process.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use dhow_fleet::Unable;
use dhow_image::release::{ReleaseKey, Variant};
use dhow_node::Node;
use dhow_node::update::{self, Role, StarterLink, Updates};

/// Added to the grace period at a switch, for killing containers and writing their statuses.
const LAST_WRITES: Duration = Duration::from_millis(400);

#[derive(clap::Args)]
pub(super) struct UpdateArgs {
    /// Let the cluster restart this agent, and update it to releases signed by this public key (PEM); can be repeated
    #[arg(long = "update-key", value_name = "FILE")]
    update_keys: Vec<PathBuf>,
    /// The longest time that containers get to exit when the cluster updates or restarts the agent
    #[arg(long, value_name = "SECONDS", default_value_t = 1)]
    update_grace_seconds: u32,
}

impl UpdateArgs {
    fn grace(&self) -> Duration {
        Duration::from_secs(self.update_grace_seconds.into())
    }

    fn keys(&self) -> anyhow::Result<Vec<ReleaseKey>> {
        self.update_keys.iter().map(|path| ReleaseKey::read(path).context("reading --update-key")).collect()
    }

    /// Returns the exit code of a starter or a description, or `None` if this process is to be the agent.
    pub(super) fn run_other_role(&self, data_dir: &Path) -> anyhow::Result<Option<u8>> {
        match Role::of_process() {
            _ if self.update_keys.is_empty() => Ok(None),
            Role::Child => Ok(None),
            Role::Describe => update::describe().map(|()| Some(0)).context("describing this binary"),
            Role::First => {
                self.keys()?;
                update::run_starter(data_dir, self.grace())
                    .with_context(|| format!("starting an agent in `{}`", data_dir.display()))
            }
        }
    }

    pub(super) async fn connect(&self) -> anyhow::Result<(Updates, Option<StarterLink>)> {
        if self.update_keys.is_empty() {
            return Ok((Updates::Off(Unable::NoKey), None));
        }
        if Role::of_process() != Role::Child {
            tracing::warn!("this node cannot be updated: {}", Unable::Emulated.explain());
            return Ok((Updates::Off(Unable::Emulated), None));
        }
        let link = StarterLink::connect().await.context("connecting to the starter")?;
        let variant = if cfg!(feature = "control") { Variant::Full } else { Variant::Small };
        Ok((Updates::On(link.clone(), variant, self.keys()?), Some(link)))
    }

    /// Stops the node for its successor. All Pods are down until the slowest has exited, so hooks get no extra time.
    pub(super) async fn make_way(&self, node: Node) {
        let _in_time = tokio::time::timeout(self.grace() + LAST_WRITES, node.stop_containers(self.grace())).await;
        node.stop_now().await;
    }
}
