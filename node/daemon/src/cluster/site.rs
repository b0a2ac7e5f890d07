//! Follows the profile of the Site that this node's label names.

use std::time::Duration;

use dhow_api::Tree;
use dhow_api::site::{self, Profile};
use dhow_client::{Client, KeepAlive, escape, jitter};
use dhow_tasks::Stop;
use dhow_types::Backoff;
use tokio::sync::watch;

/// Delays between attempts while the control node does not serve Sites, as those of earlier releases do not.
const UNSERVED_RETRY: Backoff = Backoff::from_ms(1_000, 600_000);
/// Time without data after which a check drops the API connection. A TLS record takes as long at 9 kbit/s.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// This node's Site. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Site {
    name: watch::Sender<Option<String>>,
    profile: watch::Sender<Option<Profile>>,
}

impl Site {
    /// Takes the Site's name from this node's own Node.
    pub(crate) fn handle_node(&self, node: &Tree) {
        let name = site::of_node(node).map(str::to_owned);
        self.name.send_if_modified(|known| std::mem::replace(known, name) != *known);
    }

    /// Subscribes to the profile. It is `None` without a Site, and until a control node has answered.
    pub(crate) fn profile(&self) -> watch::Receiver<Option<Profile>> {
        self.profile.subscribe()
    }

    /// Keeps the profile and the client's keep-alives up to date until told to stop.
    pub(crate) async fn follow(self, client: Client, stop: Stop) {
        let mut names = self.name.subscribe();
        let follow = async {
            loop {
                let name = names.borrow_and_update().clone();
                tokio::select! {
                    () = self.watch(&client, name.as_deref()) => {}
                    // This task holds the sender.
                    _changed = names.changed() => {}
                }
            }
        };
        stop.or(follow).await;
    }

    /// Never returns.
    async fn watch(&self, client: &Client, name: Option<&str>) {
        let Some(name) = name else {
            self.set(client, None);
            return std::future::pending().await;
        };
        let path = format!("{}?fieldSelector=metadata.name%3D{}", site::PATH, escape(name));
        let mut backoff = UNSERVED_RETRY;
        loop {
            let mut sites = client.watch(&path).quiet();
            while let Some(event) = sites.next_if_served().await {
                let profile = event.into_object().as_ref().map(Profile::of);
                if profile.is_none() {
                    tracing::warn!(site = name, "this node's label names no Site, so no profile applies");
                }
                self.set(client, profile);
            }
            tracing::warn!(site = name, "the control node does not serve Sites, so no profile applies");
            self.set(client, None);
            tokio::time::sleep(jitter(backoff.next_delay())).await;
        }
    }

    fn set(&self, client: &Client, profile: Option<Profile>) {
        client.set_keep_alive(profile.as_ref().map(|profile| keep_alive(heartbeat(profile))));
        if self.profile.send_if_modified(|known| std::mem::replace(known, profile) != *known) {
            tracing::info!(profile = ?*self.profile.borrow(), "the profile of this node's Site changed");
        }
    }
}

/// Returns the time between heartbeats.
pub(crate) fn heartbeat(profile: &Profile) -> Duration {
    Duration::from_millis(profile.heartbeat_ms)
}

/// NATs keep TCP mappings much longer than UDP ones. A TCP probe costs half as much as a ping, but ends at a proxy.
fn keep_alive(heartbeat: Duration) -> KeepAlive {
    KeepAlive { tcp: (heartbeat * 5).max(Duration::from_secs(60)), ping: heartbeat * 24, silence: SILENCE_MAX }
}
