//! Starts connections for Pods and for the node, and accepts those from other nodes.

use super::{CLIENT_PORTS, INGRESS_PORTS, NODE_PORTS, Switch, canonical};
use crate::buffers::Payer;
use crate::dial::{Dial, Started, intercept};
use crate::error::NetError;
use crate::pod::Pod;
use crate::policy::Contact;
use crate::record::ClientRecord;
use crate::stream::remote_stream::{Accepted, RemoteStream};
use crate::stream::{Ends, Stream};
use bytes::Bytes;
use dhow_mesh::Proto;
use dhow_types::{NodeName, Uid};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::oneshot;

impl Switch {
    /// Connects from the node itself: probes, for one.
    pub fn dial(&self, to: SocketAddr) -> Connecting {
        self.connect_from(None, None, to, &[])
    }

    /// Connects for a client outside of the cluster, which the pod is to take for one and not for a probe.
    pub fn dial_for_client(&self, to: SocketAddr) -> Connecting {
        self.connect_from(None, Some(self.node_source(CLIENT_PORTS)), to, &[])
    }

    /// Connects for the Ingress proxy. The Pod trusts the `X-Forwarded-Proto` header of requests on this connection.
    pub fn dial_for_ingress(&self, to: SocketAddr) -> Connecting {
        self.connect_from(None, Some(self.node_source(INGRESS_PORTS)), to, &[])
    }

    /// Connects to whatever listens on a pod's port, on its own loopback too, as port-forward does.
    pub fn dial_pod(&self, uid: &Uid, port: u16) -> Result<Stream, NetError> {
        self.dial_pod_from(CLIENT_PORTS, uid, port)
    }

    /// The same for a scrape. Like a probe, it is no client's request, and does not keep a workload from scaling to zero.
    pub fn monitor_pod(&self, uid: &Uid, port: u16) -> Result<Stream, NetError> {
        self.dial_pod_from(NODE_PORTS, uid, port)
    }

    fn dial_pod_from(&self, ports: Range<u16>, uid: &Uid, port: u16) -> Result<Stream, NetError> {
        let pod = self.0.pods.read().by_uid.get(uid).cloned().ok_or(NetError::HostUnreachable)?;
        let to = pod.listening_on(port).ok_or(NetError::Refused)?;
        pod.connect(self, Ends { from: self.node_source(ports), called: to, to })
    }

    /// Connects a caller on another node with a pod here. `peer` is the node that the caller's address is believed to
    /// be on: it may not speak for the pods of other nodes.
    pub async fn accept_remote(&self, peer: &NodeName, from: SocketAddr, to: SocketAddr) -> Result<Accepted, NetError> {
        let from = self.source_of(peer, from)?;
        let pod = self.pod_at(to.ip()).ok_or(NetError::HostUnreachable)?;
        self.meet(peer, from.ip()).await;
        let contact = Contact::from(from.ip(), to.port(), Proto::Tcp);
        let version = self.policy_version();
        self.settle(&pod, &contact).await?;
        let stream = RemoteStream::new(self.runtime());
        let accepted = Accepted::new(stream.clone());
        pod.offer(self, Stream::remote(stream, to, from))?;
        // The policies may have changed since they were asked, when the connection was not there to be looked at.
        if version != self.policy_version() {
            self.settle(&pod, &contact).await?;
        }
        Ok(accepted)
    }

    /// Takes a datagram from another node in; one that nobody wants is dropped.
    pub fn accept_remote_udp(&self, peer: &NodeName, from: SocketAddr, to: SocketAddr, payload: Bytes) {
        if !self.source_of(peer, from).is_ok_and(|source| source.ip() == from.ip())
            || self.0.udp_gate.answer(from, to, &payload)
        {
            return;
        }
        if let Some(pod) = self.pod_at(to.ip()) {
            self.deliver(&pod, from, to, payload);
        }
    }

    /// Returns the source address that counts for another node's traffic.
    fn source_of(&self, peer: &NodeName, from: SocketAddr) -> Result<SocketAddr, NetError> {
        let ip = self.tables().source_of(peer, from.ip()).ok_or(NetError::Denied)?;
        Ok(SocketAddr::new(ip, from.port()))
    }

    pub(crate) fn connect_from(
        &self,
        source: Option<&Arc<Pod>>,
        bound: Option<SocketAddr>,
        to: SocketAddr,
        avoided: &[SocketAddr],
    ) -> Connecting {
        // Connecting also allocates for the callee and for the node's tables.
        let payer = Payer::current();
        if payer.is_exhausted() {
            return Connecting::new(State::Done(Some(Err(NetError::NoBuffers))));
        }
        let connecting = payer.pay(|| self.start_connect(source, bound, to, avoided));
        if matches!(connecting.state, State::Done(Some(Err(_)))) {
            self.note_unreached(source.map(Arc::as_ref), canonical(to));
        }
        connecting
    }

    fn start_connect(
        &self,
        source: Option<&Arc<Pod>>,
        bound: Option<SocketAddr>,
        to: SocketAddr,
        avoided: &[SocketAddr],
    ) -> Connecting {
        let to = canonical(to);
        let dial = match Dial::to(self, source, to) {
            Ok(dial) => dial.avoiding(avoided),
            Err(error) => return Connecting::new(State::Done(Some(Err(error)))),
        };
        let ip = match source {
            Some(_) if to.ip().is_loopback() && dial.stays_in_pod() => to.ip(),
            Some(pod) => pod.identity.ips.towards(to.ip()),
            None => self.node_ip(),
        };
        let from = match (bound, source) {
            (Some(bound), _) if bound.ip().is_unspecified() => SocketAddr::new(ip, bound.port()),
            (Some(bound), _) => bound,
            (None, Some(pod)) => SocketAddr::new(ip, pod.ephemeral(ip)),
            (None, None) => self.node_source(NODE_PORTS),
        };
        if let Some((pod, handler)) = source.and_then(|pod| Some((pod, self.handler(pod, to)?))) {
            return Connecting::new(State::Done(Some(intercept::connect(pod, from, to, handler))));
        }
        match dial.start(from) {
            Started::Done(result) => Connecting::new(State::Done(Some(result))),
            Started::Waits(waiting) => {
                let (done, result) = oneshot::channel();
                let runtime = waiting.runtime();
                self.spawn_on(dhow_heap::inherit(waiting.run(done)), &runtime);
                Connecting::new(State::Waits(result))
            }
        }
    }
}

/// Connects to whichever address of a host answers first, the first ones having a head start.
pub(crate) async fn connect_any(
    ips: Vec<IpAddr>,
    port: u16,
    connect: impl Fn(SocketAddr) -> Connecting,
) -> Result<Stream, NetError> {
    let addrs: Vec<SocketAddr> = ips.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
    let attempts = dhow_outbound::in_turn(&addrs).into_iter().map(connect);
    let made = dhow_outbound::stagger(attempts, dhow_outbound::HEAD_START).await;
    made.map_err(|errors| errors.last().copied().unwrap_or(NetError::NameNotFound))
}

/// A connect on its way. Ready at once when the other end is on this node; dropped, it is given up.
pub struct Connecting {
    state: State,
    /// The record that counts the result, and the destination.
    counted: Option<(Arc<ClientRecord>, SocketAddr)>,
}

#[expect(clippy::large_enum_variant, reason = "a connection on one node is not boxed, to save an allocation")]
enum State {
    Done(Option<Result<Stream, NetError>>),
    Waits(oneshot::Receiver<Result<Stream, NetError>>),
}

impl Connecting {
    fn new(state: State) -> Self {
        Self { state, counted: None }
    }

    pub(crate) fn counted(self, record: Option<Arc<ClientRecord>>, to: SocketAddr) -> Self {
        Self { counted: record.map(|record| (record, to)), ..self }
    }
}

impl Future for Connecting {
    type Output = Result<Stream, NetError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match &mut self.state {
            State::Done(result) => result.take().unwrap_or(Err(NetError::InvalidState)),
            State::Waits(result) => std::task::ready!(Pin::new(result).poll(cx)).unwrap_or(Err(NetError::Reset)),
        };
        if let Some((record, to)) = self.counted.take() {
            record.count_dial(&to, result.as_ref().err().map(|error| error as _));
        }
        Poll::Ready(result)
    }
}
