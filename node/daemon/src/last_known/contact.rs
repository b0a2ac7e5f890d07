//! Tracks whether the node has contact with its control nodes, and so when it acts on its saved state.

use std::sync::Arc;
use std::time::Duration;

use dhow_api::enrollment::refusal::Refusal;
use dhow_client::ClientError;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{LastKnown, RANGE};

/// The time that a starting edge node waits for the first sign of a control node.
const CONTACT_WAIT: Duration = Duration::from_secs(1);
/// The time that it waits after such a sign, and that any other node waits. Also the interval of later checks.
const LISTS_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contact {
    /// A control node has assigned the Pod range.
    pub(super) registered: bool,
    /// The node no longer waits: a list that has not arrived is taken from the saved state.
    pub(super) waited: bool,
    /// A control node has listed the node's Pods.
    pub(super) answered: bool,
    /// The node had a link to a control node, and has none now.
    cut_off: bool,
    /// The cluster does not know the node's key. Until a person decides, the node works as it does offline.
    unknown: bool,
    /// The cluster has refused the node for good.
    pub(super) revoked: bool,
}

impl Contact {
    fn is_offline(self) -> bool {
        self.waited && !self.answered
    }

    pub(crate) fn is_disconnected(self) -> bool {
        self.is_offline() || self.cut_off || self.unknown
    }
}

/// Returns the reason if a request failed because the cluster refuses this node's key.
pub(crate) fn refusal_of(err: &ClientError) -> Option<Refusal> {
    Refusal::of_status(err.status()?.tree.as_ref()?)
}

impl LastKnown {
    /// Follows the number of control links. A refused node does not start from its saved state, unless it is unknown.
    ///
    /// Saved Pods may have been deleted or replaced, so only an edge node starts them beside a slow control node.
    pub(crate) async fn follow_links(
        self: Arc<Self>,
        mut links: watch::Receiver<usize>,
        refused: watch::Receiver<bool>,
    ) {
        let count = links.clone();
        let wait = async {
            let is_linked = || *count.borrow() > 0;
            let is_registered = || self.contact.borrow().registered;
            let is_edge = self.is_edge();
            sleep(CONTACT_WAIT).await;
            if !is_edge || is_linked() || is_registered() {
                sleep(LISTS_WAIT.saturating_sub(CONTACT_WAIT)).await;
            }
            let is_refused = || *refused.borrow() && !self.contact.borrow().unknown;
            while is_refused() || !is_edge && is_linked() && is_registered() {
                sleep(LISTS_WAIT).await;
            }
            self.contact.send_modify(|contact| contact.waited = self.has_earlier_state && !contact.revoked);
            if self.is_offline() {
                tracing::warn!("no control node is reachable: starting the last known Pods offline");
            }
        };
        let follow = async {
            for has_link in [true, false].into_iter().cycle() {
                if links.wait_for(|count| (*count > 0) == has_link).await.is_err() {
                    return;
                }
                self.contact.send_modify(|contact| contact.cut_off = !has_link);
            }
        };
        tokio::join!(wait, follow);
    }

    pub(crate) fn set_unknown(&self, unknown: bool) {
        self.contact.send_if_modified(|contact| std::mem::replace(&mut contact.unknown, unknown) != unknown);
    }

    /// Keeps later starts from running the saved Pods, until a control node has accepted the node again. Blocks.
    pub(crate) fn revoke(&self) -> std::io::Result<()> {
        self.contact.send_modify(|contact| {
            contact.revoked = true;
            contact.unknown = false;
        });
        self.remove(RANGE);
        self.write()
    }

    pub(crate) fn contact(&self) -> watch::Receiver<Contact> {
        self.contact.subscribe()
    }

    /// Returns whether the node runs from its saved state, and no control node has listed its Pods since it started.
    pub(crate) fn is_offline(&self) -> bool {
        self.contact.borrow().is_offline()
    }

    /// Returns whether the node started offline, or has lost all its links.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.contact.borrow().is_disconnected()
    }

    /// Returns whether the saved state stands in for lists that have not arrived.
    pub(crate) fn has_waited(&self) -> bool {
        self.contact.borrow().waited
    }

    /// Waits until [`Self::has_waited`], which never happens on a node without saved state.
    pub(crate) async fn waited(&self) {
        self.contact().wait_for(|contact| contact.waited).await.expect("`self` holds the sender");
    }

    /// Returns the saved objects under a prefix once the node no longer waits for a control node. Cancel-safe.
    pub(crate) async fn fallback<T: DeserializeOwned>(&self, prefix: &str) -> Vec<T> {
        self.waited().await;
        // An unreadable object may be a policy, so the others are not used without it.
        let all: Option<Vec<T>> = self.keys(prefix).iter().map(|key| self.object(key)).collect();
        let Some(all) = all else { return std::future::pending().await };
        all
    }

    /// Returns the saved Pod range in the same way.
    pub(crate) async fn fallback_range(&self) -> String {
        let Some(range) = self.fallback(RANGE).await.pop() else { return std::future::pending().await };
        range
    }
}
