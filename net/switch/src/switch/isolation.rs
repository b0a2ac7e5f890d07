//! Closes a node's network for `dhow doctor`, and records the connections that its Pods fail to make.
//!
//! An unknown name gets an unreachable address, so that the program goes on to show the port that it wants.

use super::Switch;
use crate::error::NetError;
use crate::pod::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The destinations that are recorded for one Pod. Further ones are left out.
const DESTINATIONS_MAX: usize = 32;
/// The longest name in DNS. A longer one is not recorded.
const NAME_BYTES_MAX: usize = 255;

#[derive(Default)]
pub(super) struct Isolation {
    names: BTreeMap<IpAddr, String>,
    /// By the name of the Pod.
    unreached: BTreeMap<String, BTreeSet<(String, u16)>>,
}

impl Switch {
    /// Closes everything outside the cluster, including DNS. Addresses that were allowed one by one stay open.
    pub fn isolate(&self) {
        self.0.egress.write().closed = true;
        self.0.isolation.get_or_init(Default::default);
    }

    /// Returns the hosts and TCP ports that a Pod has failed to reach since [`Switch::isolate`].
    pub fn unreached(&self, pod: &str) -> BTreeSet<(String, u16)> {
        self.0.isolation.get().and_then(|it| it.lock().unreached.get(pod).cloned()).unwrap_or_default()
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.0.isolation.get().is_some()
    }

    pub(super) fn note_unreached(&self, pod: Option<&Pod>, to: SocketAddr) {
        let Some((isolation, pod)) = self.0.isolation.get().zip(pod) else { return };
        let mut isolation = isolation.lock();
        let name =
            if to.ip().is_loopback() { Some("localhost".to_owned()) } else { isolation.names.get(&to.ip()).cloned() };
        let known = isolation.unreached.entry(pod.identity.name.clone()).or_default();
        if known.len() < DESTINATIONS_MAX {
            known.insert((name.unwrap_or_else(|| to.ip().to_string()), to.port()));
        }
    }

    /// Remembers the names of the first 256 addresses.
    pub(super) fn note_lookup(
        &self,
        name: &str,
        found: Result<Vec<IpAddr>, NetError>,
    ) -> Result<Vec<IpAddr>, NetError> {
        let Some(isolation) = self.0.isolation.get().filter(|_| name.len() <= NAME_BYTES_MAX) else { return found };
        let names = &mut isolation.lock().names;
        let Ok(count) = u8::try_from(names.len()) else { return found };
        let earlier = names.iter().find(|(_, known)| *known == name).map(|(ip, _)| *ip);
        // RFC 2544 reserves this range for tests.
        let ips = found.unwrap_or_else(|_| vec![earlier.unwrap_or([198, 18, count, 1].into())]);
        names.extend(ips.iter().map(|ip| (*ip, name.to_owned())));
        Ok(ips)
    }
}
