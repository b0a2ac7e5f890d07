//! `host.dhow.internal`: the ports of the host's loopback that the node's operator has opened to Pods.
//!
//! The name resolves to a link-local address, which [`Egress`](crate::Egress) never lets a Pod reach. TCP connections
//! to it are redirected here instead, after the Pod's network policies have seen them.

use crate::error::NetError;
use dhow_mesh::{HOST_IP, host_alias};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::OnceLock;
use tokio::net::TcpStream;

/// Maximum number of closed ports that the node's log reports. Further ones are refused without a line.
const REPORTED_MAX: usize = 16;

/// Returns the host's port for a namespace, an alias of `host.dhow.internal` (1 for the name itself) and a port.
pub type LoopbackRoutes = Box<dyn Fn(&str, u8, u16) -> Option<u16> + Send + Sync>;

/// The open ports; none by default.
#[derive(Default)]
pub(crate) struct Loopback {
    open: Mutex<BTreeSet<u16>>,
    pub(crate) routes: OnceLock<LoopbackRoutes>,
    reported: Mutex<BTreeSet<u16>>,
}

impl Loopback {
    pub(crate) fn open(&self, ports: &[u16]) {
        self.open.lock().extend(ports);
    }

    /// Connects to an open port, by IPv4 or else by IPv6.
    pub(crate) async fn connect(&self, namespace: Option<&str>, to: SocketAddr) -> Result<TcpStream, NetError> {
        let is_open = to.ip() == HOST_IP && self.open.lock().contains(&to.port());
        let routed = || self.routes.get()?(namespace?, host_alias(to.ip())?, to.port());
        let Some(port) = is_open.then_some(to.port()).or_else(routed) else {
            self.report(to.port());
            return Err(NetError::LoopbackClosed);
        };
        let connected = match TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.map_err(|_| error)
            }
            connected => connected,
        };
        connected.map_err(|error| NetError::of_connect(&error))
    }

    /// A program with its own sockets gets only an error code, so the reason goes into the node's log.
    fn report(&self, port: u16) {
        let mut reported = self.reported.lock();
        if reported.len() < REPORTED_MAX && reported.insert(port) {
            tracing::warn!(port, error = %NetError::LoopbackClosed, "refused a connection to the host");
        }
    }
}
