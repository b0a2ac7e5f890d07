//! Upstreams that a namespace gives by host name: authentication servers and the targets of `ExternalName` Services.

use crate::tls::backend_tls::Connector;
use crate::upstream::{Peer, Upstream};
use dhow_mesh::{Backends, ServiceId, TrafficPolicy};
use dhow_routes::{PortRef, Protocol};
use dhow_switch::Switch;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The age at which a pool is replaced, so that changes of DNS records and network policies reach busy connections.
const POOL_TIME_MAX: Duration = Duration::from_secs(30);
/// Concurrent requests of one namespace to one host and port, each of which may need a socket. More get status 503.
pub(crate) const REQUESTS_MAX: u32 = 1024;
/// The times that a request may have left through a proxy like this one. Then it is a loop, and gets status 508.
const HOPS_MAX: usize = 3;
/// Counts them, as RFC 8586 describes.
static CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
const OWN_NAME: &str = "dhow";

/// A host and port, and the namespace whose reach applies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Remote {
    pub(crate) namespace: Arc<str>,
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
    pub(crate) protocol: Protocol,
    pub(crate) tls: Option<Arc<Connector>>,
}

/// The connection pools. Routes name their keys, so the budgets of namespaces bound them.
#[derive(Default)]
pub(crate) struct Remotes(Mutex<BTreeMap<Remote, Pool>>);

struct Pool {
    upstream: Arc<Upstream>,
    peer: Weak<Peer>,
    created: Instant,
}

impl Remotes {
    /// Returns an upstream with one endpoint, which stands for all addresses of the host.
    pub(crate) fn get(&self, remote: Remote) -> Arc<Upstream> {
        self.0.lock().entry(remote).or_insert_with_key(Pool::new).upstream.clone()
    }

    /// Returns the target of an Ingress's backend, if that is an `ExternalName` Service. `port` is the Service's port that
    /// the backend refers to: a number needs none.
    pub(crate) fn external_name(
        &self,
        switch: &Switch,
        wanted: &dhow_routes::Upstream,
        port: Option<&dhow_mesh::ServicePort>,
        connector: impl FnOnce(Protocol) -> Option<Arc<Connector>>,
    ) -> Option<Arc<Upstream>> {
        let host = wanted.follows_external_name.then(|| switch.external_name(&wanted.service))??.into();
        let protocol = match wanted.protocol {
            Protocol::Declared => Protocol::declared(port.and_then(|port| port.app_protocol.as_deref()).unwrap_or("")),
            protocol => protocol,
        };
        let port = match wanted.port {
            PortRef::Number(number) => number,
            PortRef::Name(_) => port?.port,
        };
        Some(self.get(Remote {
            namespace: wanted.service.namespace.clone(),
            host,
            port,
            protocol,
            tls: connector(protocol),
        }))
    }

    /// Closes idle connections and drops old pools, or replaces them if they are in use.
    pub(crate) fn sweep(&self) {
        let mut pools = self.0.lock();
        pools.retain(|_, pool| pool.created.elapsed() < POOL_TIME_MAX || Arc::strong_count(&pool.upstream) > 1);
        for (remote, pool) in pools.iter_mut() {
            if pool.created.elapsed() >= POOL_TIME_MAX {
                // The requests in progress still count against the limit.
                *pool = Pool::counting(remote, pool.upstream.backends.calls.clone());
            }
            pool.peer.upgrade().inspect(|peer| peer.close_old());
        }
    }
}

impl Pool {
    fn new(remote: &Remote) -> Self {
        Self::counting(remote, dhow_mesh::Calls::default())
    }

    fn counting(remote: &Remote, calls: dhow_mesh::Calls) -> Self {
        // Port 0 cannot be dialed, so nothing reaches this address by mistake.
        let addr = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let mut peer = Peer::new(addr, remote.protocol, remote.namespace.clone()).with_tls(remote.tls.clone());
        peer.remote = Some(remote.clone());
        // Tells the sides of a canary apart.
        peer.mark = format!("{:x}", md5::compute(format!("{}:{}", remote.host, remote.port)));
        let peer = Arc::new(peer);
        let mut backends = Backends::of_pod(addr);
        backends.service = ServiceId { namespace: remote.namespace.clone(), name: remote.host.clone() };
        backends.policy = Arc::new(TrafficPolicy { requests_max: Some(REQUESTS_MAX), ..TrafficPolicy::default() });
        backends.calls = calls;
        let upstream = Arc::new(Upstream::new(Arc::new(backends), |_| peer.clone()));
        Self { upstream, peer: Arc::downgrade(&peer), created: Instant::now() }
    }
}

/// Marks a request that leaves for a host, which may be this proxy again. Returns `false` if it has done so too often.
pub(crate) fn count_hop(headers: &mut HeaderMap) -> bool {
    let entries = headers.get_all(&CDN_LOOP).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let hops = entries.filter(|entry| entry.trim_ascii() == OWN_NAME.as_bytes()).count();
    headers.append(&CDN_LOOP, HeaderValue::from_static(OWN_NAME));
    hops < HOPS_MAX
}
