//! Node ports: host sockets, reconciled with the Service tables.

mod forwarded;
mod handover;
mod leases;
mod pod_ports;
mod restart;
mod service_sockets;
mod tcp;
mod udp;

use crate::switch::Switch;
use dhow_mesh::claims::{Server, SocketRequest};
use dhow_mesh::{Frontend, Proto};
use dhow_tasks::boxed;
use dhow_types::IpPair;
use service_sockets::{Registration, registered};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::Instant;

pub use forwarded::{ForwardedRequest, RelayedClient};
pub(crate) use handover::PortKeeper;
pub use handover::VacantPort;
pub use leases::{PortHold, PortLease};
pub(crate) use pod_ports::OpenPorts;
pub use pod_ports::{HostPort, HostPortEvent, HostPorts};
pub use restart::{HostListener, InheritedSockets, LATE_REQUESTS_GRACE};
pub use tcp::{close_on_drop, reset_on_drop};
pub(crate) use udp::UdpGate;

/// Connections through all node ports and host ports of a node, so that the host keeps descriptors for itself. Beyond the
/// share of the called namespace, new ones are reset.
const CONNECTIONS_MAX: usize = 16_384;
/// When a port that could not be opened is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// Changes within this time are taken in together: each look goes through all services.
const GATHER: Duration = Duration::from_millis(10);
/// The ports that are held for others than services: see [`Switch::hold_web_ports`].
const WEB_PORTS: [u16; 2] = [80, 443];
/// Events that wait for their reader. An event that finds no room is dropped: it is news, not state.
const EVENTS_MAX: usize = 256;

/// A port of every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodePort {
    /// Its protocol: both may have the same number.
    pub proto: Proto,
    /// Its number.
    pub number: u16,
}

impl std::fmt::Display for NodePort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.number, self.proto)
    }
}

/// What happened to a node port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodePortEvent {
    /// The host listens on it.
    Open {
        /// The port.
        port: NodePort,
    },
    /// The host cannot listen on it (somebody else does, for one); it is tried again.
    Failed {
        /// The port.
        port: NodePort,
        /// Why.
        error: String,
    },
    /// No service wants it any more.
    Closed {
        /// The port.
        port: NodePort,
    },
}

/// The node ports' sockets. Dropping it closes them at once.
pub struct NodePorts {
    stop: watch::Sender<bool>,
    numbers: watch::Receiver<BTreeMap<NodePort, u16>>,
    keeper: Option<JoinHandle<()>>,
}

impl NodePorts {
    /// Begins to keep sockets on the first of these addresses in line with the tables of `switch`, and others on the second, as far
    /// as it has the ports. Call it inside a tokio runtime.
    pub fn start(switch: &Switch, host_ips: impl Into<IpPair>) -> (NodePorts, mpsc::Receiver<NodePortEvent>) {
        let host_ips = host_ips.into();
        #[expect(clippy::disallowed_methods, reason = "nothing waits for it, or depends on its events")]
        let (events, reader) = mpsc::channel(EVENTS_MAX);
        let (stop, stopped) = watch::channel(false);
        let (numbers, known) = watch::channel(BTreeMap::new());
        let keeper = Keeper {
            requests: switch.port_keeper().connect(),
            switch: switch.clone(),
            configured_ips: host_ips,
            host_ips,
            events,
            open: BTreeMap::new(),
            failed: BTreeMap::new(),
            fronts: BTreeMap::new(),
            second_due: Instant::now(),
            numbers,
            tasks: JoinSet::new(),
        };
        let keeper = tokio::spawn(boxed(keeper.run(stopped)));
        (NodePorts { stop, numbers: known, keeper: Some(keeper) }, reader)
    }

    /// The ports of services that this host has as their load balancer, with the numbers that they have here: one below 1024
    /// may have another than its service knows. 0: there is none.
    pub fn numbers(&self) -> watch::Receiver<BTreeMap<NodePort, u16>> {
        self.numbers.clone()
    }

    /// Closes all sockets and waits until they are closed. Connections that pods hold stay theirs.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        if let Some(keeper) = self.keeper.take()
            && let Err(error) = keeper.await
        {
            tracing::error!(%error, "node port task did not shut down cleanly");
        }
    }
}

impl Drop for NodePorts {
    fn drop(&mut self) {
        if let Some(keeper) = &self.keeper {
            keeper.abort();
        }
    }
}

/// An open socket. Dropping it ends its task, which closes the socket.
struct Socket {
    task: AbortHandle,
    lease: PortLease,
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The one owner of all node ports.
struct Keeper {
    switch: Switch,
    requests: mpsc::Receiver<handover::Request>,
    configured_ips: IpPair,
    /// Differs from the configured addresses once the node has moved.
    host_ips: IpPair,
    events: mpsc::Sender<NodePortEvent>,
    /// Each with its number on this host, and a task for each socket.
    open: BTreeMap<NodePort, (u16, Vec<Socket>)>,
    /// Sockets with addresses of services.
    fronts: BTreeMap<SocketAddr, Socket>,
    /// When the second address is tried again for ports that have only the first.
    second_due: Instant,
    numbers: watch::Sender<BTreeMap<NodePort, u16>>,
    /// Ports that could not be opened, with what was reported.
    failed: BTreeMap<NodePort, String>,
    /// One task a socket. Its failure closes the port until the next change; its end closes the socket.
    tasks: JoinSet<()>,
}

impl Keeper {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let mut changes = self.switch.changes();
        loop {
            changes.borrow_and_update();
            self.follow_address().await;
            self.close_lost().await;
            self.adjust();
            let has_both = self.open_second();
            let has_fronts = self.adjust_fronts();
            tokio::select! {
                _ = stopped.changed() => break,
                Some(request) = self.requests.recv() => self.vacate(request).await,
                changed = changes.changed() => {
                    if changed.is_err() { break }
                    tokio::time::sleep(GATHER).await;
                }
                () = tokio::time::sleep(RETRY), if !has_both || !has_fronts || !self.failed.is_empty() => {}
                Some(ended) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    if let Err(error) = ended && error.is_panic() {
                        tracing::error!(%error, "node port listener task ended");
                        self.open.retain(|_, (_, sockets)| !sockets.iter().any(|socket| socket.task.is_finished()));
                        self.fronts.retain(|_, socket| !socket.task.is_finished());
                    }
                }
            }
        }
        self.tasks.shutdown().await;
    }

    /// Closes all ports if the node has moved, so that they open on its new addresses.
    async fn follow_address(&mut self) {
        let current = self.switch.current_ips(self.configured_ips);
        self.switch.change_claims(|claims| claims.set_own_ips(current));
        if std::mem::replace(&mut self.host_ips, current) != current {
            // One of the two addresses may stay, so the old sockets must be closed first.
            close(std::mem::take(&mut self.open).into_values().flat_map(|(_, tasks)| tasks).collect()).await;
        }
    }

    /// Closes the sockets that Services no longer want or have lost, and wakes those who wait for them.
    async fn close_lost(&mut self) {
        let switch = self.switch.clone();
        let mut lost = Vec::new();
        let ports = switch.node_ports();
        let fronts = switch.outside_fronts();
        for (port, (real, mut sockets)) in std::mem::take(&mut self.open) {
            if ports.binary_search(&port).is_ok() && sockets.iter_mut().all(|socket| socket.lease.renew(&switch)) {
                self.open.insert(port, (real, sockets));
            } else {
                lost.extend(sockets);
                self.tell(NodePortEvent::Closed { port });
            }
        }
        for (at, mut socket) in std::mem::take(&mut self.fronts) {
            if fronts.binary_search(&at).is_ok() && socket.lease.renew(&switch) {
                self.fronts.insert(at, socket);
            } else {
                lost.push(socket);
            }
        }
        if !lost.is_empty() {
            close(lost).await;
            switch.announce_change();
        }
    }

    /// Opens what is wanted and not open.
    fn adjust(&mut self) {
        if self.switch.holds_ports() {
            return;
        }
        let mut wanted = self.switch.node_ports();
        if self.switch.holds_web_ports() {
            // What services have already stays theirs.
            wanted.retain(|port| !WEB_PORTS.contains(&port.number) || self.open.contains_key(port));
        }
        for (port, _) in self.failed.extract_if(.., |port, _| wanted.binary_search(port).is_err()) {
            self.switch.duties().clear(&opening(port));
        }
        for port in wanted {
            if !self.open.contains_key(&port) {
                self.open_port(port);
            }
        }
        let host_ports = self.switch.host_ports();
        let open = self.open.iter().map(|(port, (number, _))| (*port, *number));
        let all = open.chain(self.failed.keys().map(|port| (*port, 0)));
        let numbers: BTreeMap<NodePort, u16> = all.filter(|(port, _)| host_ports.contains(port)).collect();
        self.numbers.send_if_modified(|known| {
            let changed = *known != numbers;
            *known = numbers;
            changed
        });
    }

    /// Opens the ports on the second address that somebody else had there before. Returns whether none is left.
    fn open_second(&mut self) -> bool {
        let Some(ip) = self.host_ips.second else { return true };
        let half = self.open.iter().filter(|(_, (_, tasks))| tasks.len() == 1);
        let half: Vec<(NodePort, u16)> = half.map(|(port, (real, _))| (*port, *real)).collect();
        if half.is_empty() || Instant::now() < self.second_due {
            return half.is_empty();
        }
        // Not at each change: the address may be gone, and then all ports are among these.
        self.second_due = Instant::now() + RETRY;
        let mut is_whole = true;
        for (port, real) in half {
            match (self.serve_on(port, SocketAddr::new(ip, real)), self.open.get_mut(&port)) {
                (Ok(task), Some((_, tasks))) => tasks.push(task),
                (Ok(_), None) => {}
                (Err(error), _) => {
                    tracing::debug!(%error, %port, "node port is listening on only one address family");
                    is_whole = false;
                }
            }
        }
        is_whole
    }

    /// Listens on the addresses of services that this host has. Returns whether it has all: it may get others, as one of several
    /// that take over for each other.
    fn adjust_fronts(&mut self) -> bool {
        let wanted = self.switch.outside_fronts();
        for at in &wanted {
            let request =
                SocketRequest { server: Server::Services, frontend: Frontend::of(*at, Proto::Tcp), socket: *at };
            if !self.fronts.contains_key(at)
                && let Ok((listener, lease)) = self.switch.listen(request)
            {
                tracing::info!(%at, "opened a Service address");
                let task = tcp::accept(self.switch.clone(), listener, tcp::OF_SERVICE);
                let port = NodePort { proto: Proto::Tcp, number: tcp::OF_SERVICE };
                let task = registered(Some(Registration::new(&self.switch, port, *at)), task);
                self.fronts.insert(*at, Socket { task: self.tasks.spawn(boxed(task)), lease });
            }
        }
        self.fronts.len() == wanted.len()
    }

    fn open_port(&mut self, port: NodePort) {
        match self.serve(port) {
            Ok(opened) => {
                self.open.insert(port, opened);
                self.failed.remove(&port);
                self.switch.duties().clear(&opening(port));
                self.tell(NodePortEvent::Open { port });
            }
            // The machine has lost its address, which says nothing about the port.
            Err(error) if is_address_lost(&self.switch, self.host_ips.first, &error) => {
                self.failed.insert(port, error.to_string());
            }
            Err(error) => {
                let error = error.to_string();
                if self.failed.get(&port) != Some(&error) {
                    self.failed.insert(port, error.clone());
                    let why = format!("{error}; free it, or give the Service another port");
                    self.switch.duties().report(&opening(port), Err::<(), _>(why));
                    self.tell(NodePortEvent::Failed { port, error });
                }
            }
        }
    }

    /// Opens the sockets of a port, by another number if need be, and starts their tasks.
    fn serve(&mut self, port: NodePort) -> io::Result<(u16, Vec<Socket>)> {
        match (self.serve_at(port, port.number), Frontend::fallback(port.number)) {
            (Err(_), Some(fallback)) => self.serve_at(port, fallback),
            (served, _) => served,
        }
    }

    fn serve_at(&mut self, port: NodePort, real: u16) -> io::Result<(u16, Vec<Socket>)> {
        let mut tasks = vec![self.serve_on(port, SocketAddr::new(self.host_ips.first, real))?];
        // If this fails, `open_second` goes on with it.
        tasks.extend(self.host_ips.second.and_then(|ip| self.serve_on(port, SocketAddr::new(ip, real)).ok()));
        Ok((real, tasks))
    }

    fn serve_on(&mut self, port: NodePort, addr: SocketAddr) -> io::Result<Socket> {
        let switch = self.switch.clone();
        let number = port.number;
        let register = || (addr.port() != number).then(|| Registration::new(&switch, port, addr));
        let frontend = Frontend { address: None, port: number, proto: port.proto };
        let request = SocketRequest { server: Server::Services, frontend, socket: addr };
        Ok(match port.proto {
            Proto::Tcp => {
                let (listener, lease) = switch.listen(request)?;
                let task = tcp::accept(switch.clone(), listener, number);
                Socket { task: self.tasks.spawn(boxed(registered(register(), task))), lease }
            }
            Proto::Udp => {
                let (open, lease) = switch.open_port(request, |at| udp::open(&switch, at, number))?;
                let task = udp::receive(switch.clone(), open, number);
                Socket { task: self.tasks.spawn(boxed(registered(register(), task))), lease }
            }
        })
    }

    fn tell(&self, event: NodePortEvent) {
        if let Err(error) = self.events.try_send(event) {
            tracing::debug!(%error, "dropped a node port event");
        }
    }
}

/// Names the duty of opening a port.
fn opening(port: NodePort) -> String {
    format!("opening node port {port}")
}

/// Ends the tasks of sockets, and waits until the sockets are closed.
async fn close(sockets: Vec<Socket>) {
    sockets.iter().for_each(|socket| socket.task.abort());
    for socket in sockets {
        while !socket.task.is_finished() {
            tokio::task::yield_now().await;
        }
    }
}

/// Returns whether binding failed because the machine does not have the node's address at the moment.
fn is_address_lost(switch: &Switch, ip: IpAddr, error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable && ip == switch.node_ip()
}
