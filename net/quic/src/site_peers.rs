//! The other nodes of this node's Site, which are recognized by their keys whatever the clock says.
//!
//! A device may boot in 1970, or stay offline until its certificate expires. Expiry revokes nothing: a node renews an
//! expired certificate for as long as its key is registered. So the key that a control node last named decides.

use crate::NODE_PREFIX;
use dhow_pki::{KeyId, certificate_info};
use dhow_types::NodeName;
use parking_lot::RwLock;
use rustls_pki_types::UnixTime;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The nodes that share a Site with this one. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SitePeers(Arc<RwLock<State>>);

/// A node's Site and the ID of its key.
#[derive(Debug)]
pub struct SiteMember {
    pub site: String,
    pub key: String,
}

#[derive(Debug, Default)]
struct State {
    own_site: Option<String>,
    /// The nodes of all Sites, because this node's own may become known last.
    members: BTreeMap<NodeName, SiteMember>,
}

impl State {
    fn peer(&self, node: &NodeName) -> Option<&SiteMember> {
        self.members.get(node).filter(|member| self.own_site.as_ref() == Some(&member.site))
    }
}

impl SitePeers {
    pub fn set_own_site(&self, site: Option<&str>) {
        self.0.write().own_site = site.map(str::to_owned);
    }

    /// Records another node. `None` means that it is gone or has no Site.
    pub fn set(&self, node: NodeName, member: Option<SiteMember>) {
        let members = &mut self.0.write().members;
        match member {
            Some(member) => members.insert(node, member),
            None => members.remove(&node),
        };
    }

    /// Returns the peers in alphabetical order.
    pub fn names(&self) -> Vec<NodeName> {
        let state = self.0.read();
        state.members.keys().filter(|node| state.peer(node).is_some()).cloned().collect()
    }

    pub(crate) fn contains(&self, node: &NodeName) -> bool {
        self.0.read().peer(node).is_some()
    }

    /// Returns the time at which to verify a certificate: the nearest within its validity for a peer's, otherwise `now`.
    pub(crate) fn time_for(&self, certificate: &[u8], now: UnixTime) -> UnixTime {
        let of_peer = || {
            let info = certificate_info(certificate).ok()?;
            let node = NodeName::new(info.subject.common_name.strip_prefix(NODE_PREFIX)?);
            let key = self.0.read().peer(&node)?.key.clone();
            (key == KeyId::of_certificate(certificate).ok()?.as_str()).then_some(info)
        };
        let Some(info) = of_peer() else { return now };
        let [from, until] = [info.not_before, info.not_after].map(|at| u64::try_from(at.as_ms() / 1000).unwrap_or(0));
        UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs().max(from).min(until)))
    }
}
