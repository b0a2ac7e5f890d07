//! Closes unused links that cross a Site's uplink, where their keep-alives may be metered.

use super::{Fabric, Inner, Path};
use crate::connection::Connection;
use dhow_types::NodeName;
use std::convert::Infallible;
use std::time::Duration;

impl Fabric {
    /// Sets the time without use after which a link closes, if it is relayed or leads out of this node's Site.
    pub fn set_idle_timeout(&self, timeout: Option<Duration>) {
        self.0.idle_timeout.send_if_modified(|known| std::mem::replace(known, timeout) != timeout);
    }
}

impl Inner {
    pub(super) async fn close_when_idle(&self, node: &NodeName, connection: &Connection) -> Infallible {
        let mut timeouts = self.idle_timeout.subscribe();
        loop {
            let timeout = *timeouts.borrow_and_update();
            tokio::select! {
                () = connection.until_unused(timeout.unwrap_or_default()), if timeout.is_some() => {}
                // `self` holds the sender.
                _changed = timeouts.changed() => continue,
            }
            let is_relayed = connection.is_relayed() && self.paths.borrow().get(node) != Some(&Path::Direct);
            let is_kept = self.peer(node).borrow().kept.as_ref().is_some_and(|kept| kept.connection.is(connection));
            if is_relayed || (connection.is_relayed() && !is_kept) || !self.endpoint.site_peers().contains(node) {
                tracing::debug!(%node, "closing an idle link");
                connection.close();
            }
        }
    }
}
