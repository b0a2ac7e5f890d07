//! The one way to open a socket of the host for a Service, an Ingress, a Gateway or a Pod: the table of claims must
//! grant it, and its namespace pays for the descriptor.

use super::HostListener;
use crate::descriptors::{self, open_files_max};
use crate::switch::Switch;
use dhow_mesh::claims::SocketRequest;
use dhow_tasks::{Share, Shares};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Listening sockets of all namespaces, which leaves the machine more than a third of its ephemeral ports. A port beyond
/// its namespace's share stays closed and is tried again.
const SOCKETS_MAX: usize = 16_384;

pub(super) struct Leases {
    sockets: Shares,
    /// The number of [`PortHold`]s.
    holds: AtomicUsize,
}

impl Default for Leases {
    fn default() -> Self {
        Self { sockets: Shares::new(SOCKETS_MAX.min(open_files_max() / 4)), holds: AtomicUsize::new(0) }
    }
}

impl Leases {
    /// Charges a listening socket and its descriptor.
    fn charge(&self, payer: &str) -> io::Result<[Share; 2]> {
        let socket =
            self.sockets.take(payer).ok_or_else(|| io::Error::other(self.sockets.refusal(payer, "open ports")))?;
        Ok([socket, descriptors::take(payer, 1).ok_or_else(|| io::Error::other(descriptors::refusal(payer)))?])
    }
}

/// The right to keep a socket open. Its owner calls [`PortLease::renew`] after each change of the switch.
pub struct PortLease {
    request: SocketRequest,
    share: Option<[Share; 2]>,
}

impl PortLease {
    /// Returns whether the socket may stay open. If the port has passed to another namespace, so does the charge.
    pub fn renew(&mut self, switch: &Switch) -> bool {
        let Ok(payer) = switch.grant(&self.request) else { return false };
        // Others may share the socket, so it stays open if the new payer has no room.
        if let Some(payer) =
            payer.filter(|payer| self.share.as_ref().is_none_or(|[share, _]| share.owner() != &**payer))
            && let Ok(share) = switch.open_ports().leases.charge(&payer)
        {
            self.share = Some(share);
        }
        true
    }
}

/// Keeps claimed ports from opening until it is dropped, because the table of claims is still incomplete.
pub struct PortHold(Switch);

impl Drop for PortHold {
    fn drop(&mut self) {
        self.0.open_ports().leases.holds.fetch_sub(1, Ordering::SeqCst);
        self.0.announce_change();
    }
}

impl Switch {
    /// Opens a socket with `bind`, if the table of claims grants it and its namespace has room for it.
    pub fn open_port<T>(
        &self,
        request: SocketRequest,
        bind: impl FnOnce(SocketAddr) -> io::Result<T>,
    ) -> io::Result<(T, PortLease)> {
        let charge = |payer: Arc<str>| match self.holds_ports() {
            true => Err(io::Error::new(io::ErrorKind::WouldBlock, "the node has not read all claims to ports yet")),
            false => self.open_ports().leases.charge(&payer),
        };
        let share = self.grant(&request)?.map(charge).transpose()?;
        let socket = bind(request.socket);
        // A later claim that has the fallback port then closes it for the next attempt.
        if socket.is_ok() || request.is_fallback() {
            self.change_claims(|claims| claims.set_moved(&request));
        }
        Ok((socket?, PortLease { request, share }))
    }

    /// Opens a TCP port of the host, like [`Self::open_port`].
    pub fn listen(&self, request: SocketRequest) -> io::Result<(HostListener, PortLease)> {
        self.open_port(request, |address| HostListener::open(self, address))
    }

    /// Delays the opening of claimed ports.
    pub fn hold_ports(&self) -> PortHold {
        self.open_ports().leases.holds.fetch_add(1, Ordering::SeqCst);
        PortHold(self.clone())
    }

    /// Whether there is a [`PortHold`].
    pub fn holds_ports(&self) -> bool {
        self.open_ports().leases.holds.load(Ordering::SeqCst) > 0
    }

    fn grant(&self, request: &SocketRequest) -> io::Result<Option<Arc<str>>> {
        let tables = self.tables();
        let granted = tables.claims().grant(request, |ip| tables.is_own_address(ip));
        granted.map_err(|why| io::Error::new(io::ErrorKind::AddrInUse, format!("port {} {why}", request.socket.port())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::switch::Config;
    use dhow_mesh::claims::Server;
    use dhow_mesh::{Frontend, Update};
    use dhow_types::NodeName;
    use serde_json::json;

    #[tokio::test]
    async fn stored_services_of_one_namespace_leave_sockets_to_others() {
        let switch = Switch::new(Config::new(NodeName::new("n"), [127, 0, 0, 1].into()));
        for (namespace, ports) in [("noisy", 2000..15_000), ("quiet", 20_000..20_001)] {
            let ports: Vec<_> = ports.map(|port| json!({"port": port})).collect();
            let spec = json!({"type": "LoadBalancer", "ports": ports});
            let service = json!({"metadata": {"namespace": namespace, "name": "lb"}, "spec": spec});
            switch.apply(Update::service(&service).unwrap());
        }
        let open = |port: u16| {
            let socket = SocketAddr::from(([127, 0, 0, 1], port));
            switch.open_port(SocketRequest { server: Server::Services, frontend: Frontend::tcp(port), socket }, Ok)
        };
        let hold = switch.hold_ports();
        assert!(open(20_000).is_err());
        drop(hold);
        let leases: Vec<_> = (2000..15_000).map_while(|port| open(port).ok()).collect();
        assert!(!leases.is_empty() && leases.len() < open_files_max() / 4);
        assert!(open(14_999).is_err_and(|error| error.to_string().contains("too many open ports")));
        assert!(open(20_000).is_ok());
        drop(leases);
        assert!(open(14_999).is_ok());
    }
}
