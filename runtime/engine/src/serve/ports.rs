//! The listeners of an HTTP container, and the tasks of the connections that they have accepted.

use std::future::poll_fn;
use std::net::{Ipv6Addr, SocketAddr};
use std::task::Poll;

use dhow_health::start_reason::StartReason;
use dhow_runtime_contract::HTTP_PORT_DEFAULT;
use dhow_switch::{Listener, NetError, PodNet, Stream};
use tokio::task::JoinSet;

use super::{all, report_panic};
use crate::container::End;

/// Connections that a port of a container holds at a time; more wait in the listener's backlog and are then refused.
const CONNECTIONS_MAX: usize = 4096;
/// Connections that wait to be accepted.
const BACKLOG: usize = 1024;

/// Opens a listener for each of the ports, or for the default port if there are none.
pub(crate) fn listen(net: &PodNet, ports: &[u16]) -> Result<Vec<Listener>, End> {
    let ports = if ports.is_empty() { &[HTTP_PORT_DEFAULT] } else { ports };
    let mut listeners: Vec<Listener> = Vec::with_capacity(ports.len());
    for &port in ports {
        if listeners.iter().any(|listener| listener.local_addr().port() == port) {
            continue;
        }
        let listener = net.listen(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), BACKLOG);
        listeners.push(listener.map_err(|error| not_listening(port, &error))?);
    }
    Ok(listeners)
}

fn not_listening(port: u16, error: &NetError) -> End {
    let message = format!("listening on port {port}: {error}");
    End::cannot_run(if matches!(error, NetError::AddrInUse) {
        StartReason::PortInUse.attach(&message)
    } else {
        message
    })
}

/// All ports of a container. Dropping it terminates their connections, and with them the guests.
///
/// One task accepts for all of them, so no connection can be accepted while that task decides to go dormant.
pub(crate) struct Ports(Vec<Port>);

struct Port {
    listener: Listener,
    connections: JoinSet<()>,
}

impl Ports {
    pub(crate) fn new(listeners: Vec<Listener>) -> Self {
        Self(listeners.into_iter().map(|listener| Port { listener, connections: JoinSet::new() }).collect())
    }

    /// Returns the listeners, with the connections that wait in their queues.
    pub(crate) fn into_listeners(self) -> Vec<Listener> {
        let mut listeners = Vec::with_capacity(self.0.len());
        listeners.extend(self.0.into_iter().map(|port| port.listener));
        listeners
    }

    pub(super) fn has_connections(&self) -> bool {
        self.0.iter().any(|port| !port.connections.is_empty())
    }

    /// Waits until a connection has been accepted or has ended. Fails if the Pod's network is gone. Cancel-safe.
    pub(super) async fn advance<F>(&mut self, serve: impl Fn(Stream) -> F) -> Result<(), NetError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        poll_fn(move |cx| {
            let mut progress = Poll::Pending;
            for Port { listener, connections } in &mut self.0 {
                while let Poll::Ready(Some(ended)) = connections.poll_join_next(cx) {
                    report_panic(ended);
                    progress = Poll::Ready(Ok(()));
                }
                if connections.len() < CONNECTIONS_MAX
                    && let Poll::Ready(accepted) = listener.poll_accept(cx)
                {
                    connections.spawn(serve(accepted?));
                    progress = Poll::Ready(Ok(()));
                }
            }
            progress
        })
        .await
    }

    /// Closes the listeners and returns their connections. Those that wait in a queue are accepted first, because their
    /// clients may have sent a request already.
    pub(super) fn close<F>(self, serve: impl Fn(Stream) -> F) -> Connections
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let close = |Port { listener, mut connections }| {
            while connections.len() < CONNECTIONS_MAX && !listener.end_if_idle() {
                match listener.try_accept() {
                    Some(Ok(stream)) => drop(connections.spawn(serve(stream))),
                    Some(Err(_)) => break,
                    // The waiting connection had already failed.
                    None => {}
                }
            }
            connections
        };
        Connections(self.0.into_iter().map(close).collect())
    }
}

/// The connections of closed ports. Dropping it terminates them.
pub(super) struct Connections(Vec<JoinSet<()>>);

impl Connections {
    /// Waits until all have ended. Cancel-safe.
    pub(super) async fn finish(&mut self) {
        for connections in &mut self.0 {
            all(connections).await;
        }
    }
}
