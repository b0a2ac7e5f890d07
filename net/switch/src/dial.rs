//! Connects to local and remote Pods, to Services, and to addresses outside the cluster.
//!
//! For a Service, it tries the endpoint that the tables select, then others if that one refuses.

pub(crate) mod held;
pub(crate) mod intercept;
pub(crate) mod on_behalf;
mod proxied;
pub(crate) mod reachability;

use crate::dns;
use crate::error::NetError;
use crate::idle;
use crate::pod::{Pod, caller_of};
use crate::policy::Contact;
use crate::stream::host_stream::HostStream;
use crate::stream::remote_stream::RemoteStream;
use crate::stream::{Ends, Stream};
use crate::switch::{Duplex, Switch};
use dhow_mesh::{Backends, Call, Exchange, LoadGuard, Origin, Pick, Proto, Route, host_alias};
use dhow_tasks::Share;
use dhow_types::{NodeName, Time};
use held::ServiceWatch;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// What failed attempts of one connect may cost. A pod of this node refuses at once, which is free, so that pods that
/// have just ended, many perhaps, do no harm while they are still in the tables.
const COST_MAX: u32 = 8;
/// The cost of a refusal by another machine.
const REFUSAL_COST: u32 = 1;
/// The cost of an attempt that got no answer within [`CONNECT_TIMEOUT`].
const SILENCE_COST: u32 = 4;
/// How long another node, or a host outside, may take to answer a connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connect on its way.
pub(crate) struct Dial {
    switch: Switch,
    /// The pod that connects; `None` is the node itself.
    pub(crate) source: Option<Arc<Pod>>,
    to: SocketAddr,
    client: IpAddr,
    origin: Origin,
    way: Way,
    begun: Time,
    tried: Vec<SocketAddr>,
    /// Endpoints that are asked only if there is no other.
    avoided: Vec<SocketAddr>,
    cost: u32,
    failure: NetError,
    /// Its wait for a service's first pod.
    vigil: ServiceWatch,
}

enum Way {
    /// To `to` itself.
    Straight(Target),
    /// To an endpoint of a service.
    Service(Arc<Backends>),
}

/// Where an address is.
#[derive(Clone)]
pub(crate) enum Target {
    /// In a pod of this node.
    Pod(Arc<Pod>),
    /// In a pod of that node.
    Node(NodeName),
    /// Outside of the cluster.
    Outside,
    /// The cluster's DNS server, which is in the switch itself.
    Dns,
}

/// One attempt.
pub(crate) struct Hop {
    pub(crate) target: Target,
    pub(crate) addr: SocketAddr,
    pub(crate) load: Option<LoadGuard>,
}

impl Dial {
    /// A connect of a pod, or of the node, to any address.
    pub(crate) fn to(switch: &Switch, source: Option<&Arc<Pod>>, to: SocketAddr) -> Result<Dial, NetError> {
        if to.port() == 0 {
            return Err(NetError::AddrNotAvailable);
        }
        let own = source.filter(|pod| to.ip().is_loopback() || pod.identity.ips.has(to.ip()));
        let host_port = source.and_then(|pod| switch.host_port(pod, to, Proto::Tcp));
        let way = match (host_port, own.cloned().or_else(|| switch.pod_at(to.ip()))) {
            (Some(backends), _) => Way::Service(backends),
            (None, Some(pod)) => Way::Straight(Target::Pod(pod)),
            (None, None) if switch.is_dns(to, Proto::Tcp) => Way::Straight(Target::Dns),
            (None, None) if host_alias(to.ip()).is_some() && switch.is_isolated() => return Err(NetError::Denied),
            (None, None) if host_alias(to.ip()).is_some() => Way::Straight(Target::Outside),
            (None, None) => match switch.route(source.map(Arc::as_ref), to, Proto::Tcp) {
                Route::Service(backends) => Way::Service(backends),
                Route::Refused => return Err(NetError::Refused),
                Route::Unreachable => return Err(NetError::HostUnreachable),
                Route::Node(_) | Route::External => Way::Straight(switch.target(to)?),
            },
        };
        let client = source.map_or(switch.node_ip(), |pod| pod.identity.ips.towards(to.ip()));
        Ok(Dial::new(switch, source, to, Caller { client, origin: Origin::Inside }, way))
    }

    /// A connection from outside to the endpoints of a node port.
    pub(crate) fn from_outside(switch: &Switch, client: IpAddr, to: SocketAddr, backends: Arc<Backends>) -> Dial {
        Dial::new(switch, None, to, Caller { client, origin: Origin::Outside }, Way::Service(backends))
    }

    fn new(switch: &Switch, source: Option<&Arc<Pod>>, to: SocketAddr, caller: Caller, way: Way) -> Dial {
        let Caller { client, origin } = caller;
        let switch = switch.clone();
        let source = source.cloned();
        let begun = switch.now();
        let tried = Vec::new();
        let avoided = Vec::new();
        let vigil = ServiceWatch::default();
        let failure = NetError::Refused;
        Dial { switch, source, to, client, origin, way, begun, tried, avoided, cost: 0, failure, vigil }
    }

    /// Whether the pod calls itself.
    pub(crate) fn stays_in_pod(&self) -> bool {
        match (&self.way, &self.source) {
            (Way::Straight(Target::Pod(pod)), Some(source)) => Arc::ptr_eq(pod, source),
            _ => false,
        }
    }

    /// Prefers other endpoints of the service than these.
    pub(crate) fn avoiding(mut self, endpoints: &[SocketAddr]) -> Dial {
        self.avoided = endpoints.to_vec();
        self
    }

    fn pick(&self, backends: &Backends) -> Option<Pick> {
        let pick = |tried: &[SocketAddr]| {
            let call = Call { client: self.client, origin: self.origin, now: self.begun, tried };
            self.switch.pick_for(backends, &call)
        };
        let another = (!self.avoided.is_empty()).then(|| pick(&[&self.tried[..], &self.avoided[..]].concat()));
        let another = another.flatten().filter(|pick| !self.switch.should_leave(backends, pick.addr, &self.tried));
        another.or_else(|| pick(&self.tried))
    }

    /// What to try next, or why there is nothing left to try.
    pub(crate) fn next(&mut self) -> Result<Hop, NetError> {
        loop {
            let backends = match &self.way {
                Way::Straight(target) if self.tried.is_empty() => {
                    return Ok(Hop { target: target.clone(), addr: self.to, load: None });
                }
                Way::Service(backends) if self.cost < COST_MAX => backends.clone(),
                _ => return Err(self.failure),
            };
            let Some(pick) = self.pick(&backends) else { return Err(self.failure) };
            match self.switch.target(pick.addr) {
                Ok(target) => return Ok(Hop { target, addr: pick.addr, load: Some(pick.load.begin()) }),
                Err(error) => self.refused_here(pick.addr, error),
            }
        }
    }

    /// Whether it may go on when there is nothing left to try: the service's first pod comes with the connection.
    pub(crate) fn may_wait(&self) -> bool {
        matches!(&self.way, Way::Service(backends) if backends.wakes && self.failure != NetError::Denied)
    }

    /// Waits until the service has other endpoints than those that were tried, or until those may answer.
    pub(crate) async fn wait(&mut self) -> Result<(), NetError> {
        let Way::Service(backends) = &mut self.way else { return Err(self.failure) };
        let until = self.vigil.until(&self.switch, backends)?;
        *backends = self.switch.awake(backends, self.client, until).await?;
        self.tried.clear();
        (self.cost, self.begun) = (0, self.switch.now());
        Ok(())
    }

    /// What to try next, after a wait if need be.
    pub(crate) async fn next_in_time(&mut self) -> Result<Hop, NetError> {
        loop {
            match self.next() {
                Ok(hop) => return Ok(hop),
                Err(error) if !self.may_wait() => return Err(error),
                Err(_) => self.wait().await?,
            }
        }
    }

    /// Notes that the connection does not wait any more, for a dial that lives as long as it.
    pub(crate) fn end_wait(&mut self) {
        self.vigil = ServiceWatch::default();
    }

    /// Notes that an endpoint has taken the connection.
    pub(crate) fn accepted(&self, addr: SocketAddr) {
        if let Way::Service(backends) = &self.way {
            backends.succeeded(addr, Exchange::Connection, self.begun);
        }
    }

    /// Notes that an attempt has failed which another machine had to answer.
    pub(crate) fn failed(&mut self, addr: SocketAddr, error: NetError) {
        self.cost += if error == NetError::TimedOut { SILENCE_COST } else { REFUSAL_COST };
        self.refused_here(addr, error);
    }

    /// Notes that an attempt has failed on this node. What a policy denies ends the connect, and says nothing about the
    /// endpoint to others.
    pub(crate) fn refused_here(&mut self, addr: SocketAddr, error: NetError) {
        match &self.way {
            _ if error == NetError::Denied => self.cost = COST_MAX,
            Way::Service(backends) => backends.refused(addr, self.switch.now()),
            Way::Straight(_) => {}
        }
        self.tried.push(addr);
        self.failure = error;
    }

    /// Makes the connection as far as that needs no waiting.
    pub(crate) fn start(mut self, from: SocketAddr) -> Started {
        loop {
            let hop = match self.next() {
                Ok(hop) => hop,
                Err(_) if self.may_wait() => return Started::Waits(Waiting { dial: self, hop: None, from }),
                Err(error) => return Started::Done(Err(error)),
            };
            match self.try_here(hop, from) {
                Tried::Done(stream) => return Started::Done(Ok(stream)),
                Tried::Failed(addr, error) => self.refused_here(addr, error),
                Tried::Elsewhere(hop) => return Started::Waits(Waiting { dial: self, hop: Some(hop), from }),
            }
        }
    }

    /// Whether the policies allow a connection that stays on this node.
    pub(crate) fn admit(&self, hop: &Hop) -> Result<(), NetError> {
        match (&hop.target, &self.source) {
            (Target::Pod(pod), Some(source)) if Arc::ptr_eq(source, pod) => return Ok(()),
            (_, Some(source)) => self.switch.admit(source, &Contact::to(hop.addr, Proto::Tcp))?,
            (_, None) => {}
        }
        let Target::Pod(pod) = &hop.target else { return Ok(()) };
        let contact = match self.origin {
            Origin::Inside => Contact::from,
            Origin::Outside => Contact::from_outside,
        };
        self.switch.admit(pod, &contact(self.client, hop.addr.port(), Proto::Tcp))
    }

    fn try_here(&self, mut hop: Hop, from: SocketAddr) -> Tried {
        let addr = hop.addr;
        let from = match self.origin {
            Origin::Inside => from,
            Origin::Outside => self.switch.outside_source(from),
        };
        let ends = Ends { from, called: self.to, to: addr };
        let connect = || match &hop.target {
            Target::Pod(pod) => pod.connect(&self.switch, ends),
            _ => {
                let (caller, server) = Stream::pair(ends);
                let namespace = self.source.as_ref().map(|pod| pod.identity.namespace.clone()).unwrap_or_default();
                self.switch.spawn(dns::serve(self.switch.clone(), namespace, server));
                Ok(caller)
            }
        };
        if matches!(hop.target, Target::Node(_) | Target::Outside) {
            return Tried::Elsewhere(hop);
        }
        let load = hop.load.take();
        let version = self.switch.policy_version();
        let made = self.admit(&hop).and_then(|()| connect());
        match made.and_then(|stream| caller_of(self.source.as_ref(), stream, load, addr)) {
            // A policy has come in between, when the connection was not there to be looked at.
            Ok(stream) if version != self.switch.policy_version() && self.admit(&hop).is_err() => {
                stream.reset();
                Tried::Failed(addr, NetError::Denied)
            }
            Ok(stream) => {
                self.accepted(addr);
                Tried::Done(stream)
            }
            Err(error) => Tried::Failed(addr, error),
        }
    }

    /// Whether the policies let the caller reach an address on another machine.
    async fn settle(&self, to: SocketAddr) -> Result<(), NetError> {
        match &self.source {
            Some(pod) => self.switch.settle(pod, &Contact::to(to, Proto::Tcp)).await,
            None => Ok(()),
        }
    }

    /// Takes a descriptor for the caller's namespace, or else the Service's. The node's other connections have one share.
    fn descriptor(&self) -> Result<Share, NetError> {
        let owner: &str = match (&self.source, &self.way) {
            (Some(pod), _) => &pod.identity.namespace,
            (None, Way::Service(backends)) => &backends.service.namespace,
            (None, _) => "",
        };
        crate::descriptors::take(owner, 1).ok_or(NetError::NoDescriptor)
    }

    /// Reaches a hop that is not on this node.
    pub(crate) async fn reach(&self, hop: &Hop, from: SocketAddr) -> Result<Reached, NetError> {
        let connect = async {
            self.settle(hop.addr).await?;
            match &hop.target {
                Target::Node(node) => {
                    let from = match self.origin {
                        Origin::Inside => from,
                        Origin::Outside => self.switch.outside_source(self.switch.shown(from, hop.addr, node).await?),
                    };
                    let remote = self.switch.remote().ok_or(NetError::HostUnreachable)?;
                    Ok(Reached::Duplex(remote.connect(node, from, hop.addr).await?))
                }
                Target::Outside if host_alias(hop.addr.ip()).is_some() => {
                    let namespace = self.source.as_ref().map(|pod| pod.identity.namespace.as_str());
                    let descriptor = self.descriptor()?;
                    Ok(Reached::Socket(self.switch.loopback().connect(namespace, hop.addr).await?, descriptor))
                }
                Target::Pod(_) | Target::Dns | Target::Outside => {
                    let addr = self.switch.dialed_address(hop.addr);
                    self.switch.check_egress(addr)?;
                    let descriptor = self.descriptor()?;
                    let socket = tokio::net::TcpStream::connect(addr).await;
                    Ok(Reached::Socket(socket.map_err(|error| NetError::of_connect(&error))?, descriptor))
                }
            }
        };
        let connect = async { tokio::time::timeout(CONNECT_TIMEOUT, connect).await.unwrap_or(Err(NetError::TimedOut)) };
        let Way::Service(backends) = &self.way else { return connect.await };
        let reached = self.switch.unless_unreachable(backends, hop.addr, &self.tried, Box::pin(connect)).await;
        reached.unwrap_or(Err(NetError::HostUnreachable))
    }
}

/// Whose connection it is.
struct Caller {
    client: IpAddr,
    origin: Origin,
}

/// What came of a connect so far.
pub(crate) enum Started {
    Done(Result<Stream, NetError>),
    Waits(Waiting),
}

#[allow(clippy::large_enum_variant, reason = "it is never stored, and a box would cost each connect an allocation")]
enum Tried {
    Done(Stream),
    Failed(SocketAddr, NetError),
    Elsewhere(Hop),
}

/// The other end of a connection that is not on this node.
pub(crate) enum Reached {
    Duplex(Box<dyn Duplex>),
    Socket(tokio::net::TcpStream, Share),
}

/// A connect that has to wait for another machine, or for a pod.
pub(crate) struct Waiting {
    dial: Dial,
    /// What to try first on another machine.
    hop: Option<Hop>,
    from: SocketAddr,
}

impl Waiting {
    /// Returns the runtime for [`Waiting::run`]. A connect to another node stays on the caller's, so that no other thread
    /// has to wake up for it.
    pub(crate) fn runtime(&self) -> Handle {
        let is_to_node = matches!(self.hop, Some(Hop { target: Target::Node(_), .. }));
        is_to_node.then(idle::runtime).flatten().unwrap_or_else(|| self.dial.switch.runtime())
    }

    /// Carries the connect on and gives the stream to `done`. Ends early when nobody waits for the result any more.
    pub(crate) async fn run(self, mut done: oneshot::Sender<Result<Stream, NetError>>) {
        tokio::select! {
            // If the receiver is gone, the stream is dropped.
            made = self.connect() => drop(done.send(made)),
            () = done.closed() => {}
        }
    }

    async fn connect(self) -> Result<Stream, NetError> {
        let Waiting { mut dial, mut hop, from } = self;
        loop {
            let mut elsewhere = match hop.take() {
                Some(hop) => hop,
                None => match dial.next_in_time().await.map(|next| dial.try_here(next, from))? {
                    Tried::Done(stream) => return Ok(stream),
                    Tried::Elsewhere(hop) => hop,
                    Tried::Failed(addr, error) => {
                        dial.refused_here(addr, error);
                        continue;
                    }
                },
            };
            let addr = elsewhere.addr;
            let load = elsewhere.load.take();
            let version = dial.switch.policy_version();
            match dial.reach(&elsewhere, from).await.and_then(|reached| dial.join(reached, load, from, addr)) {
                // The policies may have changed since they were asked, when the connection was not there to be looked at.
                Ok(made) if version != dial.switch.policy_version() => {
                    return dial.settle(addr).await.inspect_err(|_| made.reset()).map(|()| made);
                }
                Ok(made) => {
                    dial.accepted(addr);
                    return Ok(made);
                }
                Err(error) => dial.failed(addr, error),
            }
        }
    }
}

impl Dial {
    /// Gives the caller its end of what was reached.
    fn join(
        &self,
        reached: Reached,
        load: Option<LoadGuard>,
        from: SocketAddr,
        to: SocketAddr,
    ) -> Result<Stream, NetError> {
        let stream = join(&self.switch, reached, from, self.to);
        if self.source.is_none() {
            self.switch.census().add(&stream.breaker(), crate::census::NODE);
        }
        caller_of(self.source.as_ref(), stream, load, to)
    }
}

/// Wraps a connection to another machine. `called` is the address that the caller sees as its peer.
fn join(switch: &Switch, reached: Reached, from: SocketAddr, called: SocketAddr) -> Stream {
    match reached {
        Reached::Duplex(duplex) => {
            let remote = RemoteStream::new(switch.runtime());
            remote.attach(duplex);
            Stream::remote(remote, from, called)
        }
        Reached::Socket(socket, descriptor) => {
            if let Err(error) = socket.set_nodelay(true) {
                tracing::debug!(%error, "setting TCP_NODELAY failed");
            }
            dhow_outbound::keep_alive(&socket);
            Stream::host(HostStream::new(socket, switch.runtime()).holding(descriptor), from, called)
        }
    }
}
