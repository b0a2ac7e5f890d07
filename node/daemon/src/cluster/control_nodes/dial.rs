//! Dials a control node over UDP, and over TCP if UDP does not answer.

use std::net::SocketAddr;
use std::time::Duration;

use dhow_client::{Client, prefer};
use dhow_quic::{Connection, Endpoint, TUNNEL_PROTOCOL, Timing, Tunnel};
use dhow_tasks::{BoxFuture, boxed};
use dhow_types::{Chain, ColdSort as _};
use tokio::sync::watch;

/// The name in a control node's certificate.
const CONTROL_NAME: &str = "dhow-control";
/// The organization in it: who is told so by the cluster's CA is a control node, whatever a slice says.
const CONTROL_NODES: &str = "dhow:control-nodes";
/// The time that UDP has before TCP is tried too.
const HEAD_START: Duration = Duration::from_secs(2);
/// The same if UDP worked last time, so that a fleet does not double its handshakes with a busy control node.
const PROVEN_HEAD_START: Duration = Duration::from_secs(6);

/// A connection to a verified control node.
pub(super) struct Link {
    pub(super) connection: Connection,
    /// The control node's address, unless the connection may lead to a proxy.
    pub(super) api: Option<SocketAddr>,
    _tunnel: Option<Tunnel>,
}

/// The results of earlier attempts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum History {
    Untried,
    NeverReached,
    Udp,
    Tcp,
}

#[derive(Clone)]
pub(super) struct Dialer {
    /// `host:port`. The name is looked up each time, because the control node may have moved.
    pub(super) control: String,
    pub(super) timing: Timing,
    endpoint: Endpoint,
    client: Client,
    /// The number of links to all control nodes.
    links: watch::Receiver<usize>,
    history: History,
}

impl Dialer {
    pub(super) fn new(control: String, endpoint: Endpoint, client: Client, links: watch::Receiver<usize>) -> Self {
        Self { control, timing: Timing::Usual, endpoint, client, links, history: History::Untried }
    }

    pub(super) async fn dial(&mut self) -> Result<Link, String> {
        // Such as a private address behind a load balancer, which a proxy need not hear of again and again.
        let is_spare = self.history == History::NeverReached && *self.links.borrow() > 0;
        let dialed = if is_spare {
            self.over_udp().await
        } else {
            let head_start = if self.history == History::Udp { PROVEN_HEAD_START } else { HEAD_START };
            let dialed = prefer(self.over_udp(), head_start, boxed(self.over_tcp())).await;
            dialed.map_err(|(udp, tcp)| format!("{udp}; over TCP: {tcp}"))
        };
        self.history = match (&dialed, self.history) {
            (Ok(link), _) if link.connection.is_tunneled() => History::Tcp,
            (Ok(_), _) => History::Udp,
            (Err(_), History::Untried) => History::NeverReached,
            (Err(_), history) => history,
        };
        dialed
    }

    pub(super) fn over_udp(&self) -> BoxFuture<'_, Result<Link, String>> {
        boxed(async move {
            let mut why = format!("`{}` has no address", self.control);
            let mut addresses = crate::address::resolve(&self.control).await?;
            // An address without a route fails only after the handshake's timeout.
            addresses.cold_sort_by_cached_key(|addr| crate::address::address_of_route(*addr).is_err());
            for addr in addresses {
                let dialed = match self.timing {
                    Timing::Quiet(idle) => self.endpoint.connect_quiet(addr, CONTROL_NAME, idle).await,
                    _ => self.endpoint.connect(addr, CONTROL_NAME).await,
                };
                match dialed.map_err(|err| Chain(&err).to_string()).and_then(verify) {
                    Ok(connection) => return Ok(Link { connection, api: Some(addr), _tunnel: None }),
                    Err(err) => why = err,
                }
            }
            Err(why)
        })
    }

    pub(super) async fn over_tcp(&self) -> Result<Link, String> {
        let opened = self.client.tunnel(&format!("https://{}", self.control), TUNNEL_PROTOCOL).await;
        let (stream, peer) = opened.map_err(|err| Chain(&err).to_string())?;
        let dialed = self.endpoint.connect_through(stream, peer, CONTROL_NAME, self.timing).await;
        let (connection, tunnel) = dialed.map_err(|err| Chain(&err).to_string())?;
        // Behind a proxy the name may not resolve, so the port is compared first.
        let is_direct = self.control.ends_with(&format!(":{}", peer.port()))
            && crate::address::addresses_of(&self.control).await.contains(&peer);
        let api = is_direct.then_some(peer);
        Ok(Link { connection: verify(connection)?, api, _tunnel: Some(tunnel) })
    }
}

fn verify(connection: Connection) -> Result<Connection, String> {
    if !connection.is_in(CONTROL_NODES) {
        connection.close();
        return Err(format!("`{}` is not a control node", connection.peer()));
    }
    Ok(connection)
}
