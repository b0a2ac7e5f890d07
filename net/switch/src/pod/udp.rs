//! UDP sockets of Pods, each with a bounded receive queue.

use crate::buffers::Payer;
use crate::dial::Target;
use crate::dns;
use crate::error::NetError;
use crate::pod::PodNet;
use crate::policy::{Contact, Verdict};
use crate::switch::canonical;
use bytes::Bytes;
use dhow_mesh::{Backends, Call, Direction, Origin, Proto, Route};
use dhow_tasks::Share;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use tokio::sync::Semaphore;

/// The longest payload of a datagram over IPv4.
const PAYLOAD_MAX: usize = 65_507;
/// Datagrams that wait in one socket; the newest is dropped when it is full, as a kernel does.
const WAITING_MAX: usize = 256;
/// Bytes that wait in one socket: about a kernel's default receive buffer.
const WAITING_BYTES_MAX: usize = 256 * 1024;
/// Questions of one socket to the DNS server that wait for their answers.
const QUESTIONS_MAX: usize = 64;
/// Service addresses that one socket talks to, and as many outside. When full, all are forgotten: the next datagram chooses anew.
const FLOWS_MAX: usize = 256;

/// What has come in for a socket.
pub(crate) struct Mailbox(Mutex<Mail>, Payer);

#[derive(Default)]
struct Mail {
    waiting: VecDeque<(Bytes, SocketAddr)>,
    bytes: usize,
    closed: bool,
    waker: Option<Waker>,
}

impl Mailbox {
    /// Creates one that the current guest pays for.
    pub(crate) fn new() -> Self {
        Self(Mutex::default(), Payer::current())
    }

    /// Puts a datagram in, or drops it if there is no room.
    pub(crate) fn deliver(&self, payload: Bytes, from: SocketAddr) {
        let waker = {
            let mut mail = self.0.lock();
            if mail.closed || mail.waiting.len() >= WAITING_MAX || mail.bytes + payload.len() > WAITING_BYTES_MAX {
                return;
            }
            if self.1.is_exhausted() || self.1.window().is_some_and(|window| mail.bytes >= window) {
                return;
            }
            mail.bytes += payload.len();
            self.1.pay(|| mail.waiting.push_back((self.1.adopt(payload), from)));
            mail.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn close(&self) {
        let waker = {
            let mut mail = self.0.lock();
            mail.closed = true;
            mail.waiting.clear();
            mail.bytes = 0;
            mail.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn take(&self) -> Option<(Bytes, SocketAddr)> {
        let mut mail = self.0.lock();
        let taken = mail.waiting.pop_front()?;
        mail.bytes -= taken.0.len();
        Some(taken)
    }

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut mail = self.0.lock();
        if !mail.waiting.is_empty() || mail.closed {
            return Poll::Ready(());
        }
        mail.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Makes a waiting reader look again.
    fn nudge(&self) {
        let waker = self.0.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Whom a socket talks to.
#[derive(Default)]
struct Flows {
    /// Service address to the endpoint that was chosen for it, so that a conversation stays with one.
    services: BTreeMap<SocketAddr, SocketAddr>,
    /// Addresses outside of the cluster.
    outside: BTreeSet<SocketAddr>,
}

/// Who gets a datagram.
enum Callee {
    Endpoint(SocketAddr),
    /// The first pod of this service, which is yet to come.
    Asleep(Arc<Backends>),
}

/// A UDP socket of a pod. Datagrams to pods, services and outside; what finds no room or no receiver is lost, as UDP
/// allows.
pub struct UdpSocket(Arc<Socket>);

/// What datagrams that wait for their service's first pod know of their socket, as long as it is open.
struct Socket {
    net: PodNet,
    addr: SocketAddr,
    mailbox: Arc<Mailbox>,
    flows: Mutex<Flows>,
    /// The host's sockets for destinations outside, of IPv4 and of IPv6, each made at the first of them.
    outside: [OnceLock<(tokio::net::UdpSocket, Share)>; 2],
    /// For questions to the DNS server that have no answer yet.
    questions: Arc<Semaphore>,
}

impl UdpSocket {
    pub(crate) fn new(net: PodNet, addr: SocketAddr, mailbox: Arc<Mailbox>) -> UdpSocket {
        UdpSocket(Arc::new(Socket {
            net,
            addr,
            mailbox,
            flows: Mutex::default(),
            outside: Default::default(),
            #[expect(clippy::disallowed_methods, reason = "one for each socket")]
            questions: Arc::new(Semaphore::new(QUESTIONS_MAX)),
        }))
    }

    /// The address that it has taken.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.addr
    }

    /// Sends one datagram. `Ok(false)` means "not now": wait for [`UdpSocket::poll_writable`].
    pub fn try_send_to(&self, payload: Bytes, to: SocketAddr) -> Result<bool, NetError> {
        self.0.try_send_to(payload, to)
    }

    /// The next datagram and its sender, if one waits.
    pub fn try_recv(&self) -> Option<(Bytes, SocketAddr)> {
        self.0.try_recv()
    }

    /// Ready when [`UdpSocket::try_recv`] has a datagram, or when the pod is gone.
    pub fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll_readable(cx)
    }

    /// Ready when [`UdpSocket::try_send_to`] takes a datagram.
    pub fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll_writable(cx)
    }
}

impl Socket {
    fn try_send_to(self: &Arc<Self>, payload: Bytes, to: SocketAddr) -> Result<bool, NetError> {
        if payload.len() > PAYLOAD_MAX {
            return Err(NetError::MessageTooLarge);
        }
        let to = canonical(to);
        if to.port() == 0 {
            return Err(NetError::AddrNotAvailable);
        }
        let from = self.from(self.net.ip_towards(to.ip()));
        let len = payload.len();
        // It may have to wait for a link, or for a Service's first Pod.
        let payer = &self.mailbox.1;
        if payer.is_exhausted() {
            return Ok(true);
        }
        let sent = payer.pay(|| self.send(payer.adopt(payload), from, to))?;
        if sent {
            self.net.pod.count_sent(len);
        }
        Ok(sent)
    }

    fn send(self: &Arc<Self>, payload: Bytes, from: SocketAddr, to: SocketAddr) -> Result<bool, NetError> {
        let switch = &self.net.switch;
        if switch.udp_gate().answer(from, to, &payload) {
            return Ok(true);
        }
        let leaves = switch.host_port(&self.net.pod, to, Proto::Udp).is_some();
        if !leaves && (to.ip().is_loopback() || self.net.identity().ips.has(to.ip())) {
            if let Some(mailbox) = self.net.pod.mailbox(to) {
                mailbox.deliver(payload, self.from(to.ip()));
            }
            return Ok(true);
        }
        // No answer would find the way back.
        if self.addr.ip().is_loopback() {
            return Err(NetError::HostUnreachable);
        }
        // An answer to a client that was forgotten meanwhile.
        if switch.gateway(to.ip()) == Some(to.ip()) {
            return Ok(true);
        }
        if switch.is_dns(to, Proto::Udp) {
            if switch.judge(&self.net.pod, &Contact::to(to, Proto::Udp)) != Verdict::Allowed {
                return Err(NetError::Denied);
            }
            self.ask(payload, to);
            return Ok(true);
        }
        let to = match self.endpoint(to)? {
            Callee::Endpoint(endpoint) => endpoint,
            Callee::Asleep(service) => {
                let socket = Arc::downgrade(self);
                switch.when_awake(service, from.ip(), move |_| {
                    let sent = socket.upgrade().map(|socket| socket.send(payload, from, to));
                    if let Some(Err(error)) = sent {
                        tracing::debug!(%error, %to, "dropped a datagram that was waiting for a Pod");
                    }
                });
                return Ok(true);
            }
        };
        // The endpoint may be of another family than the service's address.
        let from = self.from(self.net.ip_towards(to.ip()));
        let target = switch.target(to)?;
        match switch.judge_datagram(&self.net.pod, Direction::Egress, self.addr.port(), to) {
            Verdict::Allowed => {}
            Verdict::Denied => return Err(NetError::Denied),
            Verdict::Unknown(node) => {
                let pod = self.net.pod.clone();
                let port = self.addr.port();
                switch.after_identifying(node.clone(), to.ip(), move |switch| {
                    if switch.judge_datagram(&pod, Direction::Egress, port, to) == Verdict::Allowed
                        && let Some(remote) = switch.remote()
                    {
                        remote.send_udp(&node, from, to, payload);
                    }
                });
                return Ok(true);
            }
        }
        match target {
            Target::Pod(pod) => switch.deliver(&pod, from, to, payload),
            Target::Node(node) => {
                switch.remote().ok_or(NetError::HostUnreachable)?.send_udp(&node, from, to, payload);
            }
            Target::Outside | Target::Dns => return self.send_outside(&payload, to),
        }
        Ok(true)
    }

    /// Has the cluster's DNS server answer. A question beyond the limit is lost, as on a busy network.
    fn ask(&self, question: Bytes, server: SocketAddr) {
        let switch = self.net.switch.clone();
        let mailbox = self.mailbox.clone();
        let Ok(turn) = self.questions.clone().try_acquire_owned() else { return };
        let namespace = self.net.identity().namespace.clone();
        self.net.switch.spawn(async move {
            if let Some(answer) = dns::answer(&switch, &namespace, question, dns::Carrier::Udp).await {
                mailbox.deliver(answer, server);
            }
            drop(turn);
        });
    }

    fn try_recv(&self) -> Option<(Bytes, SocketAddr)> {
        let (payload, from) = self.mailbox.take().or_else(|| self.recv_outside())?;
        self.net.pod.count_received(payload.len());
        // Whoever asked a service hears the service answer.
        let flows = self.flows.lock();
        let service = flows.services.iter().find(|(_, endpoint)| **endpoint == from).map(|(service, _)| *service);
        Some((payload, service.unwrap_or(from)))
    }

    fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.mailbox.poll_ready(cx).is_ready() {
            return Poll::Ready(());
        }
        let ready =
            self.outside.iter().filter_map(OnceLock::get).any(|(socket, _)| socket.poll_recv_ready(cx).is_ready());
        if ready { Poll::Ready(()) } else { Poll::Pending }
    }

    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<()> {
        let full =
            self.outside.iter().filter_map(OnceLock::get).any(|(socket, _)| socket.poll_send_ready(cx).is_pending());
        if full { Poll::Pending } else { Poll::Ready(()) }
    }

    /// The sender's address as the receiver sees it, when it is reached over `ip`.
    fn from(&self, ip: IpAddr) -> SocketAddr {
        let ip = if self.addr.ip().is_unspecified() { ip } else { self.addr.ip() };
        SocketAddr::new(ip, self.addr.port())
    }

    /// For a service address the endpoint that this socket talks to; else the address itself.
    fn endpoint(&self, to: SocketAddr) -> Result<Callee, NetError> {
        let switch = &self.net.switch;
        if switch.pod_at(to.ip()).is_some() {
            return Ok(Callee::Endpoint(to));
        }
        let backends = match switch.host_port(&self.net.pod, to, Proto::Udp) {
            Some(backends) => backends,
            None => match switch.route(Some(&self.net.pod), to, Proto::Udp) {
                Route::Service(backends) => backends,
                Route::Refused => return Err(NetError::Refused),
                Route::Unreachable => return Err(NetError::HostUnreachable),
                Route::Node(_) | Route::External => return Ok(Callee::Endpoint(to)),
            },
        };
        let mut flows = self.flows.lock();
        let stays =
            |known: SocketAddr| backends.endpoint(known).is_some() && !switch.should_leave(&backends, known, &[]);
        if let Some(endpoint) = flows.services.get(&to).filter(|known| stays(**known)) {
            return Ok(Callee::Endpoint(*endpoint));
        }
        if backends.wakes && backends.endpoints.is_empty() {
            return Ok(Callee::Asleep(backends));
        }
        let call = Call { client: self.net.ip_towards(to.ip()), origin: Origin::Inside, now: switch.now(), tried: &[] };
        let pick = switch.pick_for(&backends, &call).ok_or(NetError::Refused)?;
        if flows.services.len() >= FLOWS_MAX {
            flows.services.clear();
        }
        flows.services.insert(to, pick.addr);
        Ok(Callee::Endpoint(pick.addr))
    }

    fn send_outside(&self, payload: &[u8], to: SocketAddr) -> Result<bool, NetError> {
        let place = &self.outside[usize::from(to.is_ipv6())];
        let (socket, _) = match place.get() {
            Some(socket) => socket,
            None => {
                let descriptor =
                    crate::descriptors::take(&self.net.identity().namespace, 1).ok_or(NetError::NoDescriptor)?;
                let made = outside_socket(to).map_err(|error| NetError::of_connect(&error))?;
                let socket = place.get_or_init(|| (made, descriptor));
                self.mailbox.nudge();
                socket
            }
        };
        {
            let mut flows = self.flows.lock();
            if flows.outside.len() >= FLOWS_MAX && !flows.outside.contains(&to) {
                flows.outside.clear();
            }
            flows.outside.insert(to);
        }
        match socket.try_send_to(payload, to) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(NetError::of_connect(&error)),
        }
    }

    /// Only those who were sent something may answer: the host's socket is open to everyone, the pod's is not.
    fn recv_outside(&self) -> Option<(Bytes, SocketAddr)> {
        if self.outside.iter().all(|place| place.get().is_none()) {
            return None;
        }
        // The kernel cuts what is longer than the buffer: offer it all that a datagram can be.
        let mut buffer = vec![0; PAYLOAD_MAX];
        for (socket, _) in self.outside.iter().filter_map(OnceLock::get) {
            while let Ok((len, from)) = socket.try_recv_from(&mut buffer) {
                if self.flows.lock().outside.contains(&from) {
                    return Some((Bytes::copy_from_slice(&buffer[..len]), from));
                }
            }
        }
        None
    }
}

/// A socket of the host on any port, of the destination's family.
fn outside_socket(to: SocketAddr) -> std::io::Result<tokio::net::UdpSocket> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = dhow_outbound::udp_socket(any)?;
    socket.set_nonblocking(true)?;
    match tokio::runtime::Handle::try_current() {
        Ok(_) => tokio::net::UdpSocket::from_std(socket),
        Err(_) => Err(std::io::ErrorKind::Unsupported.into()),
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.net.udp_release(self.addr);
        self.mailbox.close();
    }
}
