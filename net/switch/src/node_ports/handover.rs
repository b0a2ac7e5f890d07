//! Takes a port of the host from a Service, for the Ingress proxy.

use super::{Keeper, NodePortEvent, close};
use crate::switch::Switch;
use dhow_mesh::Proto;
use dhow_types::IpPair;
use parking_lot::RwLock;
use std::net::SocketAddr;
use tokio::sync::{mpsc, oneshot};

/// The way to the task that owns the node ports, once there is one.
#[derive(Default)]
pub(crate) struct PortKeeper(RwLock<Option<mpsc::Sender<Request>>>);

impl PortKeeper {
    pub(super) fn connect(&self) -> mpsc::Receiver<Request> {
        #[expect(clippy::disallowed_methods, reason = "only the proxy sends, one request at a time")]
        let (sender, requests) = mpsc::channel(1);
        *self.0.write() = Some(sender);
        requests
    }
}

/// A request to close the TCP sockets that Services have on a port of the host.
pub(crate) struct Request {
    ips: IpPair,
    port: u16,
    closed: oneshot::Sender<VacantPort>,
}

/// Keeps Services from opening any port. Bind the vacated one, and drop this at once.
#[derive(Debug)]
pub struct VacantPort {
    _resume: oneshot::Sender<()>,
}

impl Switch {
    /// Closes the sockets of Services that are in the way of a TCP listener on `ips`; `None` if there are none. A
    /// Service then gets its fallback port, if it has one.
    pub async fn vacate_port(&self, ips: IpPair, port: u16) -> Option<VacantPort> {
        let (closed, answer) = oneshot::channel();
        let keeper = self.port_keeper().0.read().clone()?;
        keeper.send(Request { ips, port, closed }).await.ok()?;
        answer.await.ok()
    }
}

impl Keeper {
    pub(super) async fn vacate(&mut self, request: Request) {
        let found = self.open.iter().find(|(port, (real, _))| port.proto == Proto::Tcp && *real == request.port);
        let mut tasks = Vec::new();
        if let Some((port, (_, open))) = found.map(|(port, _)| *port).and_then(|port| self.open.remove_entry(&port)) {
            tasks = open;
            self.tell(NodePortEvent::Closed { port });
        }
        let is_in_the_way = |at: &&SocketAddr| {
            let mut ips = request.ips.iter().filter(|ip| ip.is_ipv4() == at.is_ipv4());
            at.port() == request.port && ips.any(|ip| ip.is_unspecified() || ip == at.ip())
        };
        let fronts: Vec<SocketAddr> = self.fronts.keys().filter(is_in_the_way).copied().collect();
        tasks.extend(fronts.iter().filter_map(|at| self.fronts.remove(at)));
        if tasks.is_empty() {
            return;
        }
        close(tasks).await;
        let (resume, resumed) = oneshot::channel();
        drop(request.closed.send(VacantPort { _resume: resume }));
        let _dropped = resumed.await;
    }
}
