//! `host.dhow.internal`: the ports of the host's loopback that the node's operator has opened to Pods.
//!
//! The name resolves to a link-local address, which [`Egress`](crate::Egress) never lets a Pod reach. TCP connections
//! to it are redirected here instead, after the Pod's network policies have seen them.

use crate::error::NetError;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use tokio::net::TcpStream;

/// Maximum number of closed ports that the node's log reports. Further ones are refused without a line.
const REPORTED_MAX: usize = 16;

/// The open ports; none by default.
#[derive(Default)]
pub(crate) struct Loopback {
    open: Mutex<BTreeSet<u16>>,
    reported: Mutex<BTreeSet<u16>>,
}

impl Loopback {
    pub(crate) fn open(&self, ports: &[u16]) {
        self.open.lock().extend(ports);
    }

    /// Connects to an open port, by IPv4 or else by IPv6.
    pub(crate) async fn connect(&self, port: u16) -> Result<TcpStream, NetError> {
        if !self.open.lock().contains(&port) {
            self.report(port);
            return Err(NetError::LoopbackClosed);
        }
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
