//! Reconciles the proxy's listeners and routes with the desired state.

use crate::auth::hashing::Hashing;
use crate::auth::passwords::Passwords;
use crate::downstream::accept::Acceptor;
use crate::downstream::datagrams::Datagrams;
use crate::downstream::mesh::{Mesh, MeshTasks};
use crate::errors::ErrorCounts;
use crate::request::mirror::Copies;
use crate::settings::{Settings, Shared};
use crate::tls::authorities::Authorities;
use crate::tls::backend_tls::{Connector, Connectors};
use crate::tls::handshake::Handshakes;
use crate::tls::keys::Key;
use crate::upstream::{Peer, Upstream};
use dhow_mesh::claims::{Reserved, Server, SocketRequest};
use dhow_mesh::{Backends, Proto};
use dhow_routes::{Frontend, ObjectName, PortRef, Protocol, Source, Table};
use dhow_spans::Tracer;
use dhow_switch::{HostListener, LATE_REQUESTS_GRACE, PortLease, ServiceWatch, Switch, VacantPort};
use dhow_tasks::boxed;
use dhow_types::IpPair;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// When a port that could not be opened is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// How often connections to endpoints are looked for that nobody wants any more.
const SWEEP: Duration = Duration::from_secs(2);
/// Changes of endpoints within this time are taken in together.
const GATHER: Duration = Duration::from_millis(10);
/// How long clients may take to finish when the proxy stops.
const STOP_MAX: Duration = Duration::from_secs(3);

/// Where the proxy listens.
#[derive(Clone, Debug)]
pub struct Config {
    /// On which address, and on which one of the other family as far as it has the ports.
    pub ips: IpPair,
    /// The ports of the host that stand for 80 and others; 0 is any that is free. For the rest the port itself is tried,
    /// and for those below 1024 then the one that is higher by 8000.
    pub ports: BTreeMap<u16, u16>,
    /// Who is told of requests.
    pub spans: Tracer,
    /// The operator's settings.
    pub settings: Settings,
    /// Where the proxy counts its own errors.
    pub errors: Arc<ErrorCounts>,
}

impl Config {
    /// The ports of the host that are tried for a frontend, in order.
    pub(crate) fn candidates(&self, frontend: Frontend) -> Vec<u16> {
        match self.ports.get(&frontend.port).filter(|_| frontend == Frontend::tcp(frontend.port)) {
            Some(chosen) => vec![*chosen],
            None => [frontend.port].into_iter().chain(Frontend::fallback(frontend.port)).collect(),
        }
    }

    pub(crate) fn ips_of(&self, frontend: Frontend) -> IpPair {
        frontend.address.map_or(self.ips, IpPair::from)
    }

    /// The frontend whose socket accepts the clients of a TCP frontend. Linux cannot listen on one address beside a
    /// socket on all addresses, so the latter serves both.
    fn socket_of(&self, frontend: Frontend) -> Frontend {
        let is_covered =
            |own: std::net::IpAddr| self.ips.iter().any(|ip| ip.is_unspecified() && ip.is_ipv6() == own.is_ipv6());
        Frontend { address: frontend.address.filter(|own| !is_covered(*own)), ..frontend }
    }
}

/// What the proxy serves.
#[derive(Debug, Default)]
pub struct Routes {
    /// Which requests go where.
    pub table: Table,
    /// The keys of hosts, by their Secrets.
    pub keys: BTreeMap<ObjectName, Key>,
    /// The passwords, by their Secrets.
    pub passwords: BTreeMap<ObjectName, Arc<Passwords>>,
    /// The CAs that verify clients and endpoints.
    pub authorities: BTreeMap<Source, Arc<Authorities>>,
}

/// A port that the routes ask for, and what became of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The proxy listens on these addresses.
    Open {
        /// Both if it can.
        ips: IpPair,
        /// The number of the port on this host.
        port: u16,
    },
    /// It cannot, and tries again.
    Failed(String),
}

/// Routes with their endpoints.
#[derive(Default)]
pub(crate) struct Routing {
    pub(crate) routes: Arc<Routes>,
    /// In the order of the table's.
    pub(crate) upstreams: Vec<Arc<Upstream>>,
    /// By which port clients come by https.
    pub(crate) https_port: u16,
    /// The same for all versions of the routes.
    pub(crate) hashing: Arc<Hashing>,
    pub(crate) shared: Arc<Shared>,
}

impl Routing {
    /// Waits for the first Pod of a Service that is scaled to zero. `at` is the index of `old` in these routes. Returns
    /// the upstream to try next, if any.
    pub(crate) async fn wake(
        &self,
        switch: &Switch,
        mut latest: watch::Receiver<Arc<Routing>>,
        at: usize,
        old: &Arc<Upstream>,
        vigil: &mut ServiceWatch,
    ) -> Option<Arc<Upstream>> {
        if !old.backends.wakes {
            return None;
        }
        let until = vigil.until(switch, &old.backends).ok()?;
        let wanted = &self.routes.table.upstreams[at];
        // The routes may change meanwhile, those of others too.
        let find = |now: &Routing| {
            let at = now.routes.table.upstreams.iter().position(|one| one == wanted)?;
            Some(now.upstreams[at].clone())
        };
        let has_changed = |now: &Arc<Routing>| {
            find(now).is_none_or(|now| {
                let is_there = !now.backends.endpoints.is_empty();
                !now.backends.wakes || (is_there && !Arc::ptr_eq(&now.backends, &old.backends))
            })
        };
        // When the time is over, those that are there are tried again.
        tokio::select! {
            _ = timeout_at(until, latest.wait_for(has_changed)) => {}
            () = switch.handing_over() => {}
        }
        let now = latest.borrow();
        find(&now)
    }
}

impl std::fmt::Debug for Routing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Routing({} upstreams)", self.upstreams.len())
    }
}

/// The proxy of one node. Dropping it ends it at once.
pub struct Proxy {
    routes: watch::Sender<Arc<Routes>>,
    ports: watch::Receiver<BTreeMap<Frontend, Event>>,
    stop: watch::Sender<bool>,
    keeper: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Begins without routes, and so without sockets. Call it inside a tokio runtime.
    pub fn start(switch: &Switch, config: Config) -> Self {
        let (routes, wanted) = watch::channel(Arc::default());
        let (opened, ports) = watch::channel(BTreeMap::new());
        let (stop, stopped) = watch::channel(false);
        let shared = Arc::new(Shared::new(config.settings.clone(), config.errors.clone()));
        let keeper = Keeper {
            switch: switch.clone(),
            config,
            wanted,
            opened,
            routing: watch::Sender::new(Arc::new(Routing { shared, ..Routing::default() })),
            routed: watch::Sender::new(()),
            peers: BTreeMap::new(),
            doors: BTreeMap::new(),
            nobody: Arc::new(Backends::nobody()),
            tasks: JoinSet::new(),
            copies: Arc::default(),
            handshakes: None,
            connectors: Connectors::default(),
            datagrams: Datagrams::default(),
            mesh_tasks: MeshTasks::default(),
        };
        Self { routes, ports, stop, keeper: Some(tokio::spawn(boxed(keeper.run(stopped)))) }
    }

    /// Serves these routes from now on. Connections of clients and endpoints stay.
    pub fn serve(&self, routes: Routes) {
        self.routes.send_replace(Arc::new(routes));
    }

    /// What became of the ports that the routes ask for.
    pub fn ports(&self) -> watch::Receiver<BTreeMap<Frontend, Event>> {
        self.ports.clone()
    }

    /// Lets clients finish, for a while, and closes everything.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        if let Some(keeper) = self.keeper.take()
            && let Err(error) = keeper.await
        {
            tracing::error!(%error, "ingress task did not shut down cleanly");
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(keeper) = &self.keeper {
            keeper.abort();
        }
    }
}

/// The one owner of all sockets.
struct Keeper {
    switch: Switch,
    config: Config,
    wanted: watch::Receiver<Arc<Routes>>,
    opened: watch::Sender<BTreeMap<Frontend, Event>>,
    routing: watch::Sender<Arc<Routing>>,
    /// Changes whenever `routing` has been compared with the tables.
    routed: watch::Sender<()>,
    /// The endpoints that some upstream has.
    peers: BTreeMap<PeerKey, Weak<Peer>>,
    /// What tells the clients of an open port to go; dropping it does, too.
    doors: BTreeMap<Frontend, Opened>,
    /// The endpoints of services that are not there.
    nobody: Arc<Backends>,
    /// One task a socket; its end closes it.
    tasks: JoinSet<()>,
    copies: Arc<Copies>,
    /// Made for the first socket.
    handshakes: Option<Arc<Handshakes>>,
    connectors: Connectors,
    datagrams: Datagrams,
    mesh_tasks: MeshTasks,
}

/// An endpoint, its protocol, the namespace of its Services and the ID of its [`Connector`].
type PeerKey = (SocketAddr, Protocol, Arc<str>, Option<u64>);

impl Drop for Keeper {
    fn drop(&mut self) {
        self.switch.set_interceptor(None);
        self.mesh_tasks.lock().abort_all();
    }
}

type Leased = (HostListener, PortLease);

/// An open port.
struct Opened {
    ips: IpPair,
    /// Its number on this host.
    real: u16,
    tls: Arc<Handshakes>,
    leave: watch::Sender<bool>,
    /// Ends when all sockets are closed.
    closed: mpsc::Receiver<Infallible>,
    /// For a socket that is opened later.
    closes: mpsc::WeakSender<Infallible>,
    /// Whether it was told that the second address is not to be had.
    is_told: bool,
    /// One for each socket.
    tasks: Vec<AbortHandle>,
    leases: Vec<PortLease>,
}

impl Opened {
    fn event(&self) -> Event {
        Event::Open { ips: self.ips, port: self.real }
    }
}

impl Keeper {
    async fn run(mut self, mut stopped: watch::Receiver<bool>) {
        let mut changes = self.switch.changes();
        let mut sweep = Instant::now() + SWEEP;
        let configured_ips = self.config.ips;
        loop {
            changes.borrow_and_update();
            let routes = self.wanted.borrow_and_update().clone();
            self.move_to(self.switch.current_ips(configured_ips)).await;
            self.close_unwanted(&routes).await;
            let events = self.open_wanted(&routes).await;
            let has_listeners = !routes.table.listeners.is_empty();
            let has_mesh = routes.table.has_mesh();
            self.route(routes);
            self.routed.send_replace(());
            self.switch.set_interceptor(has_mesh.then(|| Arc::new(self.mesh(&stopped)) as _));
            // Not before: whoever hears of a port may come at once.
            let is_whole = self.tell(events);
            let is_used = !self.peers.is_empty();
            tokio::select! {
                _ = stopped.changed() => break,
                changed = self.wanted.changed() => if changed.is_err() { break },
                changed = changes.changed(), if is_used || has_mesh || has_listeners => {
                    if changed.is_err() { break }
                    // New routes do not wait for further changes of endpoints.
                    let _elapsed = timeout(GATHER, self.wanted.changed()).await;
                }
                () = sleep(RETRY), if !is_whole => {}
                () = sleep_until(sweep), if is_used || !self.doors.is_empty() => {
                    self.sweep();
                    sweep = Instant::now() + SWEEP;
                }
                Some(ended) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    if let Err(error) = ended && error.is_panic() {
                        tracing::error!(%error, "ingress listener task ended");
                        self.doors.retain(|_, acceptor| !acceptor.tasks.iter().any(AbortHandle::is_finished));
                    }
                }
            }
        }
        self.doors.values().for_each(|acceptor| {
            acceptor.leave.send_replace(true);
        });
        let all = async { while self.tasks.join_next().await.is_some() {} };
        // A restart has already waited for the requests, and new connections wait now.
        let limit = if self.switch.is_handing_over() { LATE_REQUESTS_GRACE } else { STOP_MAX };
        if timeout(limit, all).await.is_err() {
            self.tasks.shutdown().await;
        }
    }

    fn mesh(&self, stopped: &watch::Receiver<bool>) -> Mesh {
        Mesh {
            routing: self.routing.subscribe(),
            copies: self.copies.clone(),
            spans: self.config.spans.clone(),
            leaves: stopped.clone(),
            tasks: self.mesh_tasks.clone(),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// The TCP sockets that the routes need.
    fn sockets(&self, routes: &Routes) -> BTreeSet<Frontend> {
        let all = routes.table.listeners.keys().filter(|frontend| frontend.proto == Proto::Tcp);
        all.map(|frontend| self.config.socket_of(*frontend)).collect()
    }

    /// Closes the ports on the node's addresses if it has moved, so that they open on the new ones.
    async fn move_to(&mut self, ips: IpPair) {
        if std::mem::replace(&mut self.config.ips, ips) == ips {
            return;
        }
        let shared: Vec<Frontend> = self.doors.keys().filter(|port| port.address.is_none()).copied().collect();
        for port in shared {
            self.close(port).await;
        }
        self.datagrams.close_on_node_address().await;
    }

    /// Closes what is open and not wanted. The sockets are closed then, so that they can be opened again.
    async fn close_unwanted(&mut self, routes: &Routes) {
        let wanted = self.sockets(routes);
        let unwanted: Vec<Frontend> = self
            .doors
            .iter_mut()
            .filter_map(|(port, opened)| {
                let stays = wanted.contains(port) && opened.leases.iter_mut().all(|lease| lease.renew(&self.switch));
                (!stays).then_some(*port)
            })
            .collect();
        for port in unwanted {
            self.close(port).await;
            // A Service may be waiting for the socket.
            self.switch.change_claims(|_| true);
        }
    }

    async fn close(&mut self, port: Frontend) {
        if let Some(mut acceptor) = self.doors.remove(&port) {
            acceptor.leave.send_replace(true);
            let None = acceptor.closed.recv().await;
        }
    }

    /// Opens what is wanted and not open.
    async fn open_wanted(&mut self, routes: &Routes) -> BTreeMap<Frontend, Event> {
        let mut sockets = BTreeMap::new();
        for port in &self.sockets(routes) {
            let opened = match self.doors.remove(port) {
                Some(opened) => Ok(opened),
                None => self.open(*port).await,
            };
            let event = match opened {
                Ok(mut opened) => {
                    self.open_second(*port, &mut opened);
                    let event = opened.event();
                    self.doors.insert(*port, opened);
                    event
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
                Err(error) => Event::Failed(error.to_string()),
            };
            sockets.insert(*port, event);
        }
        self.reserve_web_ports(&sockets);
        let mut events = self.datagrams.reconcile(&routes.table, &self.switch, &self.config, &self.routing.subscribe());
        for &frontend in routes.table.listeners.keys() {
            let event = match (sockets.get(&self.config.socket_of(frontend)), frontend.address) {
                (None, _) => continue,
                // Binding fails if the host lacks the address.
                (Some(Event::Open { port, .. }), Some(ip)) => match dhow_outbound::udp_socket(ip) {
                    Ok(_) => Event::Open { ips: ip.into(), port: *port },
                    Err(error) => Event::Failed(error.to_string()),
                },
                (Some(event), _) => event.clone(),
            };
            events.insert(frontend, event);
        }
        events
    }

    /// Keeps all claims off the ports that stand for 80 and 443. If none could be opened, host ports must give way.
    fn reserve_web_ports(&self, sockets: &BTreeMap<Frontend, Event>) {
        let ports = sockets.iter().filter(|(port, _)| port.is_web()).flat_map(|(port, event)| match event {
            Event::Open { port, .. } => vec![*port],
            Event::Failed(_) => self.config.candidates(*port),
        });
        self.switch.change_claims(|claims| claims.reserve(Reserved::Ingress, ports.map(|port| (Proto::Tcp, port))));
    }

    fn bind(&self, frontend: Frontend, socket: SocketAddr) -> io::Result<Leased> {
        let request = SocketRequest { server: Server::Proxy, frontend, socket };
        let number = request.socket.port();
        let named = |error: io::Error| match error.raw_os_error() {
            Some(_) => io::Error::new(error.kind(), format!("port {number}: {error}")),
            None => error,
        };
        self.switch.listen(request).map_err(named)
    }

    /// Says what became of the ports. Returns whether all are open on all addresses.
    fn tell(&self, events: BTreeMap<Frontend, Event>) -> bool {
        let is_whole = events.iter().all(|(port, event)| {
            matches!(event, Event::Open { ips, .. } if *ips == self.config.ips_of(*port) || port.proto == Proto::Udp)
        });
        self.opened.send_if_modified(|known| {
            let changed = *known != events;
            *known = events;
            changed
        });
        is_whole
    }

    /// Opens a port on the first address.
    async fn open(&mut self, port: Frontend) -> io::Result<Opened> {
        let ips = self.config.ips_of(port).first.into();
        let (listener, vacant) = self.listen(port, &self.config.candidates(port)).await?;
        let real = listener.0.local_addr().port();
        let tls = match &self.handshakes {
            Some(known) => known.clone(),
            None => self.handshakes.insert(Arc::new(Handshakes::new()?)).clone(),
        };
        #[expect(clippy::disallowed_methods, reason = "it carries no messages")]
        let (closes, closed) = mpsc::channel(1);
        let leave = watch::Sender::new(false);
        let weak = closes.downgrade();
        let tasks = Vec::new();
        let mut opened =
            Opened { ips, real, tls, leave, closed, closes: weak, is_told: false, tasks, leases: Vec::new() };
        self.serve(port, &mut opened, listener, closes);
        if let Some(_vacant) = vacant {
            // An external IP in the second family would be bound again at once.
            self.open_second(port, &mut opened);
        }
        Ok(opened)
    }

    /// Listens on the first candidate that the host gives. For HTTP and HTTPS, a Service or another listener that has
    /// it must give way.
    async fn listen(&mut self, port: Frontend, candidates: &[u16]) -> io::Result<(Leased, Option<VacantPort>)> {
        let mut result = Err(io::Error::other("no port to listen on"));
        for real in candidates {
            let mut vacant = None;
            if port.is_web() {
                let mut others = self.doors.iter().filter(|(other, _)| other.address.is_none() && !other.is_web());
                if let Some(other) = others.find(|(_, opened)| opened.real == *real).map(|(other, _)| *other) {
                    self.close(other).await;
                }
                vacant = self.switch.vacate_port(self.config.ips, *real).await;
            }
            result = self.bind(port, (self.config.ips_of(port).first, *real).into()).map(|listener| (listener, vacant));
            if !result.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock) {
                break;
            }
        }
        result
    }

    /// Opens a port on the second address too, unless somebody else has it there now.
    fn open_second(&mut self, port: Frontend, opened: &mut Opened) {
        let missing = self.config.ips_of(port).second.filter(|_| opened.ips.second.is_none());
        let Some((ip, closes)) = missing.zip(opened.closes.upgrade()) else { return };
        match self.bind(port, (ip, opened.real).into()) {
            Ok(listener) => {
                opened.ips.second = Some(ip);
                self.serve(port, opened, listener, closes);
            }
            Err(error) if !opened.is_told => {
                tracing::warn!(%ip, %error, "ingress is listening on only one address family, retrying");
                opened.is_told = true;
            }
            Err(_) => {}
        }
    }

    fn serve(
        &mut self,
        port: Frontend,
        opened: &mut Opened,
        (listener, lease): Leased,
        closed: mpsc::Sender<Infallible>,
    ) {
        opened.leases.push(lease);
        let acceptor = Acceptor {
            listener,
            switch: self.switch.clone(),
            routing: self.routing.subscribe(),
            routed: self.routed.subscribe(),
            port,
            real_port: opened.real,
            tls: opened.tls.clone(),
            copies: self.copies.clone(),
            spans: self.config.spans.clone(),
            leaves: opened.leave.subscribe(),
            closed,
        };
        opened.tasks.push(self.tasks.spawn(boxed(acceptor.keep())));
    }

    /// Finds the endpoints of all routes.
    fn route(&mut self, routes: Arc<Routes>) {
        let old = self.routing.borrow().clone();
        let is_same = Arc::ptr_eq(&old.routes, &routes);
        let https_port = self.doors.get(&Frontend::tcp(443)).map_or(443, |acceptor| acceptor.real);
        let mut changed = !is_same || https_port != old.https_port;
        let upstreams: Vec<Arc<Upstream>> = routes
            .table
            .upstreams
            .iter()
            .enumerate()
            .map(|(at, wanted)| {
                let ports = self.switch.service_ports(&wanted.service);
                let found = ports.into_iter().filter(|(port, _)| port.proto == wanted.protocol.transport()).find(
                    |(port, _)| match &wanted.port {
                        PortRef::Name(name) => port.name == *name,
                        PortRef::Number(number) => port.port == *number,
                    },
                );
                let known = old.upstreams.get(at).filter(|_| is_same);
                let check = wanted.tls.check(found.as_ref().map_or("", |(port, _)| &port.name)).cloned();
                let mut connector = |protocol| {
                    let is_tls = check.is_some() || protocol == Protocol::Https;
                    is_tls.then(|| self.connectors.get(&routes, (check.clone(), wanted.tls.client_key.clone())))
                };
                if found.as_ref().is_none_or(|(_, backends)| backends.endpoints.is_empty())
                    && let Some(remote) = old.shared.remotes.external_name(
                        &self.switch,
                        wanted,
                        found.as_ref().map(|(port, _)| port),
                        &mut connector,
                    )
                {
                    changed |= known.is_none_or(|known| !Arc::ptr_eq(known, &remote));
                    return remote;
                }
                let (protocol, backends) =
                    found.map_or_else(|| (None, self.nobody.clone()), |(port, backends)| (port.app_protocol, backends));
                if let Some(known) = known.filter(|known| Arc::ptr_eq(&known.backends, &backends)) {
                    return known.clone();
                }
                changed = true;
                let protocol = match wanted.protocol {
                    Protocol::Declared => protocol.map_or(Protocol::Http, |name| Protocol::declared(&name)),
                    protocol => protocol,
                };
                let tls = connector(protocol);
                Arc::new(Upstream::new(backends, |addr| {
                    self.peer(addr, protocol, &wanted.service.namespace, tls.clone())
                }))
            })
            .collect();
        if changed {
            self.routing.send_replace(Arc::new(Routing {
                routes,
                upstreams,
                https_port,
                hashing: old.hashing.clone(),
                shared: old.shared.clone(),
            }));
            self.peers.retain(|_, peer| peer.strong_count() > 0);
            self.connectors.forget_unused();
        }
    }

    fn peer(
        &mut self,
        addr: SocketAddr,
        protocol: Protocol,
        namespace: &Arc<str>,
        tls: Option<Arc<Connector>>,
    ) -> Arc<Peer> {
        let slot = self.peers.entry((addr, protocol, namespace.clone(), tls.as_ref().map(|tls| tls.id))).or_default();
        slot.upgrade().unwrap_or_else(|| {
            let peer = Arc::new(Peer::new(addr, protocol, namespace.clone()).with_tls(tls));
            *slot = Arc::downgrade(&peer);
            peer
        })
    }

    fn sweep(&mut self) {
        self.routing.borrow().shared.sweep(self.switch.now());
        self.peers.retain(|_, peer| {
            peer.upgrade().is_some_and(|peer| {
                peer.close_old();
                true
            })
        });
    }
}
