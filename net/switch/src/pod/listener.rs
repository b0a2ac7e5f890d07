//! Listening sockets of pods: a bounded queue of connections that wait to be accepted.

use crate::buffers::{TooManyAccepted, allow_accepted};
use crate::descriptors::PortPermit;
use crate::error::NetError;
use crate::node_ports::reset_on_drop;
use crate::pod::{Bound, PodNet};
use crate::policy::{Contact, Verdict};
use crate::record::UNREAD_MAX;
use crate::record::tap::TappedPort;
use crate::stream::Stream;
use crate::stream::host_stream::HostStream;
use crate::stream::peer::Input;
use dhow_mesh::{LoadGuard, Proto};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// The longest queue a guest can ask for; Linux' `somaxconn`. A connect to a full queue is refused.
pub(crate) const BACKLOG_MAX: usize = 4096;

/// Tasks that wait on one listener. A task that has given up leaves its waker behind; when there are too many, the
/// oldest is woken, which does no harm, and forgotten.
const WAKERS_MAX: usize = 16;

/// The time for which a listener may accept nothing once a waiting client has given up.
const STALL_MAX: Duration = Duration::from_secs(10);

/// A connection before it is accepted.
pub(crate) enum Incoming {
    /// The callee's end, ready for use.
    Ready(Stream),
    /// A socket of the host. It joins the runtime of whoever accepts it, so that no other runtime's threads have to
    /// hand each of its bytes over.
    Host(HostIncoming),
}

impl Incoming {
    /// Checks whether its client has sent a request and left.
    fn is_given_up(&self) -> bool {
        let input = match self {
            Incoming::Ready(stream) => stream.peer().input(),
            Incoming::Host(host) => Input::of_socket(&host.socket),
        };
        input.has_unread && input.has_ended
    }

    /// Ends a connection that nobody accepts. Its caller took it for made: an orderly end would look like an answer.
    fn reset(self) {
        match self {
            Incoming::Ready(stream) => stream.reset(),
            Incoming::Host(host) => reset_on_drop(&host.socket),
        }
    }
}

/// A host's connection for a pod.
pub(crate) struct HostIncoming {
    pub(crate) socket: TcpStream,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) load: Option<LoadGuard>,
    pub(crate) permit: Option<PortPermit>,
}

/// The queue of one listener.
pub(crate) struct Queue {
    state: Mutex<State>,
    backlog: usize,
}

struct State {
    waiting: VecDeque<Incoming>,
    wakers: Vec<Waker>,
    open: bool,
    /// When a connection first found others waiting, since the last accept.
    stalled_at: Option<Instant>,
}

impl Queue {
    pub(crate) fn new(backlog: usize) -> Queue {
        let state = State { waiting: VecDeque::new(), wakers: Vec::new(), open: true, stalled_at: None };
        Queue { state: Mutex::new(state), backlog: backlog.clamp(1, BACKLOG_MAX) }
    }

    pub(crate) fn waiting(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Whether a connection that comes now has no prospect of being accepted. A queue that is merely full does not
    /// count: the connections that have woken a workload fill it, and are tried again.
    pub(crate) fn is_stuck(&self) -> bool {
        let mut state = self.state.lock();
        let State { waiting, stalled_at, .. } = &mut *state;
        let Some(oldest) = waiting.front() else { return false };
        let stalled = stalled_at.get_or_insert_with(Instant::now).elapsed();
        stalled >= UNREAD_MAX || (stalled >= STALL_MAX && oldest.is_given_up())
    }

    /// Checks whether the next connection's client has already given up.
    pub(crate) fn is_behind(&self) -> bool {
        self.state.lock().waiting.front().is_some_and(Incoming::is_given_up)
    }

    /// Puts a connection at the end, or gives it back if there is no room.
    pub(crate) fn offer(&self, incoming: Incoming) -> Option<Incoming> {
        let wakers = {
            let mut state = self.state.lock();
            if !state.open || state.waiting.len() >= self.backlog {
                return Some(incoming);
            }
            state.waiting.push_back(incoming);
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
        None
    }

    /// Nothing more comes in; what waited is reset.
    pub(crate) fn close(&self) {
        let (waiting, wakers) = {
            let mut state = self.state.lock();
            state.open = false;
            (std::mem::take(&mut state.waiting), std::mem::take(&mut state.wakers))
        };
        waiting.into_iter().for_each(Incoming::reset);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Lets nothing more in, unless something waits.
    fn close_if_empty(&self) -> bool {
        let mut state = self.state.lock();
        state.open &= !state.waiting.is_empty();
        !state.open
    }

    fn park(&self, waker: &Waker) -> bool {
        let _unused = {
            let mut state = self.state.lock();
            if !state.waiting.is_empty() || !state.open {
                return false;
            }
            (std::mem::take(&mut state.waiting), std::mem::replace(&mut state.wakers, vec![waker.clone()]))
        };
        true
    }

    fn take(&self) -> Option<Result<Incoming, NetError>> {
        let mut state = self.state.lock();
        state.stalled_at = None;
        match state.waiting.pop_front() {
            Some(incoming) => Some(Ok(incoming)),
            None if !state.open => Some(Err(NetError::Reset)),
            None => None,
        }
    }

    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let oldest = {
            let mut state = self.state.lock();
            if !state.waiting.is_empty() || !state.open {
                return Poll::Ready(());
            }
            if state.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                return Poll::Pending;
            }
            let oldest = (state.wakers.len() >= WAKERS_MAX).then(|| state.wakers.remove(0));
            state.wakers.push(cx.waker().clone());
            oldest
        };
        if let Some(waker) = oldest {
            waker.wake();
        }
        Poll::Pending
    }
}

/// A listening socket of a pod. Dropping it resets whoever waits in its queue and frees the address.
pub struct Listener {
    bound: Bound,
    queue: Arc<Queue>,
    tapped: Option<Arc<TappedPort>>,
}

impl Listener {
    pub(crate) fn new(bound: Bound, queue: Arc<Queue>, tapped: Option<Arc<TappedPort>>) -> Listener {
        Listener { bound, queue, tapped }
    }

    /// The address it listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound.local_addr()
    }

    /// The next connection, if one waits.
    pub fn try_accept(&self) -> Option<Result<Stream, NetError>> {
        loop {
            let stream = match self.queue.take()? {
                Ok(Incoming::Ready(stream)) => Ok(stream),
                Ok(Incoming::Host(host)) => match adopt(host, self.bound.net()) {
                    Some(stream) => Ok(stream),
                    None => continue,
                },
                Err(error) => Err(error),
            };
            let allowance = match (allow_accepted(), &stream) {
                (Err(TooManyAccepted), Ok(stream)) if !self.bound.net().is_from_node(stream) => {
                    stream.reset();
                    continue;
                }
                (allowance, _) => allowance.ok().flatten(),
            };
            return Some(stream.map(|stream| self.bound.count(stream, self.tapped.as_ref()).with_allowance(allowance)));
        }
    }

    /// Lets no further connection in, if none waits. A caller that comes later is refused and can go elsewhere; one that
    /// waited would be reset with the listener.
    pub fn end_if_idle(&self) -> bool {
        self.queue.close_if_empty()
    }

    /// Prepares for a long wait without a task: frees the buffers of past connections, and makes `waker` the only one that
    /// the next connection or the Pod's removal wakes. Returns `false`, and wakes nothing, if either has happened already.
    pub fn park(&self, waker: &Waker) -> bool {
        self.bound.net().pod.shrink();
        self.queue.park(waker)
    }

    /// Ready when [`Listener::try_accept`] has something to say; takes nothing.
    pub fn poll_acceptable(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.queue.poll_ready(cx)
    }

    /// The next connection. An error means that the pod is gone.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Result<Stream, NetError>> {
        loop {
            ready!(self.poll_acceptable(cx));
            // Another acceptor may have been faster.
            if let Some(accepted) = self.try_accept() {
                return Poll::Ready(accepted);
            }
        }
    }

    /// The next connection; cancel-safe. An error means that the pod is gone.
    pub async fn accept(&self) -> Result<Stream, NetError> {
        std::future::poll_fn(|cx| self.poll_accept(cx)).await
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// Makes a pod's stream of a host's socket. `None`: the socket is of no use. There is no runtime here, the pod is gone, or a
/// policy denies it that came while it waited.
fn adopt(host: HostIncoming, net: &PodNet) -> Option<Stream> {
    let runtime = Handle::try_current().ok()?;
    let contact = Contact::from_outside(host.peer.ip(), host.local.port(), Proto::Tcp);
    let is_allowed = || net.switch.judge(&net.pod, &contact) == Verdict::Allowed;
    let version = net.switch.policy_version();
    if !is_allowed() {
        reset_on_drop(&host.socket);
        return None;
    }
    let socket = tokio::net::TcpStream::from_std(host.socket)
        .inspect_err(|error| tracing::debug!(%error, "setting up an accepted socket failed"))
        .ok()?;
    let stream = Stream::host(HostStream::new(socket, runtime), host.local, host.peer);
    let registered = net.pod.register(stream.breaker(), contact).ok();
    // Policies that come from now on find it there.
    let Some(registration) = registered.filter(|_| version == net.switch.policy_version() || is_allowed()) else {
        stream.reset();
        return None;
    };
    Some(stream.with_registration(registration).with_load(host.load).with_permit(host.permit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::PodIdentity;
    use crate::switch::{Config, Switch};
    use dhow_mesh::Update;
    use dhow_types::{NodeName, Uid};
    use serde_json::json;
    use std::io::{ErrorKind, Read};
    use std::net::IpAddr;

    #[test]
    fn parking_misses_no_connection_and_forgets_earlier_wakers() {
        #[derive(Default)]
        struct Flag(std::sync::atomic::AtomicBool);
        impl std::task::Wake for Flag {
            fn wake(self: Arc<Self>) {
                self.0.store(true, std::sync::atomic::Ordering::Relaxed);
            }
        }
        let queue = Queue::new(8);
        let [earlier, parked] = [(); 2].map(|()| Arc::new(Flag::default()));
        assert!(queue.poll_ready(&mut Context::from_waker(&earlier.clone().into())).is_pending());
        assert!(queue.park(&parked.clone().into()));
        assert_eq!(Arc::strong_count(&earlier), 1);
        let from = "10.64.0.3:4000".parse().unwrap();
        let to = "10.64.0.2:80".parse().unwrap();
        let (_caller, callee) = Stream::pair(crate::stream::Ends { from, called: to, to });
        assert!(queue.offer(Incoming::Ready(callee)).is_none());
        assert!(parked.0.load(std::sync::atomic::Ordering::Relaxed));
        assert!(!queue.park(Waker::noop()), "a connection waits");
        assert!(matches!(queue.take(), Some(Ok(_))) && queue.park(Waker::noop()));
        queue.close();
        assert!(!queue.park(Waker::noop()), "the Pod is gone");
    }

    /// Clients outside take their connections for made while they wait to be accepted.
    #[tokio::test]
    async fn who_waited_in_vain_hears_a_reset() {
        let switch = Switch::new(Config::new(NodeName::new("n"), [192, 0, 2, 1].into()));
        let pod = switch.add_pod(PodIdentity {
            uid: Uid::new("p"),
            namespace: "n".to_owned(),
            name: "p".to_owned(),
            ips: IpAddr::from([10, 64, 0, 2]).into(),
            hostname: "p".to_owned(),
            service_account: "default".to_owned(),
        });
        let host = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let call = || {
            let client = TcpStream::connect(host.local_addr().unwrap()).unwrap();
            let socket = host.accept().unwrap().0;
            socket.set_nonblocking(true).unwrap();
            let local = at("10.64.0.2:80");
            let peer = at("192.0.2.77:4000");
            assert!(pod.pod.hand_over(HostIncoming { socket, local, peer, load: None, permit: None }).is_none());
            client
        };
        let hears = |mut client: TcpStream| client.read(&mut [0]).map_err(|error| error.kind());
        let listener = pod.listen(at("0.0.0.0:80"), 8).unwrap();
        let accepted = call();
        let denied = call();
        drop(listener.try_accept().unwrap().unwrap());
        assert_eq!(hears(accepted), Ok(0), "an orderly end");
        let policy = json!({"metadata": {"name": "p", "namespace": "n"},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}});
        switch.apply(Update::policy(&policy).unwrap());
        assert!(listener.try_accept().is_none());
        assert_eq!(hears(denied), Err(ErrorKind::ConnectionReset), "a policy has come meanwhile");
        let forgotten = call();
        drop(listener);
        assert_eq!(hears(forgotten), Err(ErrorKind::ConnectionReset), "nobody listens any more");
    }
}
