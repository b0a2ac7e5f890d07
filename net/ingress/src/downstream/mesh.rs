//! Serves the connections from Pods to Services that are the parents of routes.

use crate::downstream::client::{ClientOrigin, Via, serve_connection};
use crate::proxy::Routing;
use crate::request::mirror::Copies;
use crate::upstream::Peer;
use dhow_mesh::{ServiceId, ServicePort};
use dhow_routes::{Frontend, MeshCall, MeshScope, Protocol};
use dhow_spans::Tracer;
use dhow_switch::{Handler, Interceptor, PodNet};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Endpoints that one connection of a Pod keeps idle connections to. Beyond it, all of these are closed.
const PEERS_MAX: usize = 64;

/// The tasks of the Pods' connections, which count towards each Pod's own limit.
pub(crate) type MeshTasks = Arc<Mutex<JoinSet<()>>>;

/// Takes the connections that have routes.
#[derive(Clone)]
pub(crate) struct Mesh {
    pub(crate) routing: watch::Receiver<Arc<Routing>>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) spans: Tracer,
    pub(crate) leaves: watch::Receiver<bool>,
    pub(crate) tasks: MeshTasks,
    pub(crate) runtime: Handle,
}

impl Interceptor for Mesh {
    fn handler(&self, pod: &PodNet, service: &ServiceId, port: &ServicePort) -> Option<Handler> {
        let routing = self.routing.borrow().clone();
        let scopes = routing.routes.table.mesh_scopes(&call(pod, service, port));
        if scopes.is_empty() {
            return None;
        }
        let caller = Caller {
            pod: pod.clone(),
            service: service.clone(),
            port: port.clone(),
            routed: Mutex::new(Routed { routing, scopes: scopes.into() }),
            peers: Mutex::default(),
        };
        let Self { routing, copies, spans, leaves, tasks, runtime } = self.clone();
        Some(Box::new(move |stream| {
            let origin = ClientOrigin {
                switch: caller.pod.switch().clone(),
                routing,
                addr: stream.peer_addr(),
                port: Frontend::tcp(caller.port.port),
                real_port: caller.port.port,
                is_tls: false,
                balancer_port: None,
                place: None,
                via: Via::Pod(Arc::new(caller)),
                copies,
                spans,
            };
            let mut tasks = tasks.lock();
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(serve_connection(origin, stream, None, leaves), &runtime);
        }))
    }
}

fn call<'a>(pod: &'a PodNet, service: &'a ServiceId, port: &'a ServicePort) -> MeshCall<'a> {
    let namespace = &*pod.identity().namespace;
    let app_protocol = port.app_protocol.as_deref();
    MeshCall { namespace, service, port: port.port, port_name: &port.name, app_protocol }
}

/// A Pod that has connected to a Service.
pub(crate) struct Caller {
    pub(crate) pod: PodNet,
    service: ServiceId,
    port: ServicePort,
    routed: Mutex<Routed>,
    /// Connections to endpoints carry the Pod's identity, so no other client may use them.
    peers: Mutex<BTreeMap<PeerKey, Arc<Peer>>>,
}

type PeerKey = (SocketAddr, Protocol, Arc<str>);

/// A version of the routes, and its scopes that apply to a connection.
#[derive(Clone)]
pub(crate) struct Routed {
    pub(crate) routing: Arc<Routing>,
    pub(crate) scopes: Arc<[MeshScope]>,
}

impl Caller {
    /// The routes for the next request. After the last one is deleted, the previous ones apply until the connection ends.
    pub(crate) fn routed(&self, latest: &Arc<Routing>) -> Routed {
        let mut known = self.routed.lock();
        if !Arc::ptr_eq(&known.routing, latest) {
            let scopes = self.scopes(latest);
            if !scopes.is_empty() {
                *known = Routed { routing: latest.clone(), scopes: scopes.into() };
            }
        }
        known.clone()
    }

    /// Waits until the Service has no routes for this caller.
    pub(crate) async fn unrouted(&self, mut latest: watch::Receiver<Arc<Routing>>) {
        drop(latest.wait_for(|routing| self.scopes(routing).is_empty()).await);
    }

    fn scopes(&self, routing: &Routing) -> Vec<MeshScope> {
        routing.routes.table.mesh_scopes(&call(&self.pod, &self.service, &self.port))
    }

    /// The caller's own pool of connections to an endpoint. HTTP/2 from the caller stays HTTP/2, as without a route.
    pub(crate) fn peer(&self, shared: &Peer, is_http2: bool) -> Arc<Peer> {
        let protocol = if is_http2 && shared.protocol == Protocol::Http { Protocol::Http2 } else { shared.protocol };
        let mut peers = self.peers.lock();
        if peers.len() >= PEERS_MAX {
            peers.clear();
        }
        let key = (shared.addr(), protocol, shared.namespace.clone());
        peers.entry(key).or_insert_with(|| Arc::new(shared.for_pod(self.pod.clone(), protocol))).clone()
    }
}
