//! UDP through node ports. A client's datagrams go to the endpoint selected for its first datagram, as long as that
//! remains an endpoint. Replies are sent from the port's socket.
//!
//! A local Pod sees the client's own address if that address cannot belong to the cluster and the Pod can reply to it.
//! Otherwise the Pod sees an address of this node. So does a Pod on another node, whose replies would not otherwise
//! return here.

use crate::dial::Target;
use crate::node_ports::NodePort;
use crate::policy::egress::is_open;
use crate::policy::{Contact, Verdict};
use crate::switch::Switch;
use bytes::Bytes;
use dhow_mesh::{Backends, Call, Caller, Flow, Flows, Mask, Origin, Proto};
use dhow_types::{NodeName, Time};
use parking_lot::{Mutex, RwLock};
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::Instant;

/// Clients that talk through all node ports of a node at a time; about 300 bytes each. What happens beyond is told at
/// [`Flows`].
const FLOWS_MAX: usize = 16_384;
/// The longest datagram. The kernel cuts what is longer than the buffer.
const PAYLOAD_MAX: usize = 65_535;
/// How often the silent flows are looked for while no datagram comes.
const SWEEP: Duration = Duration::from_secs(10);
/// How long a failing receive rests.
const RECEIVE_REST: Duration = Duration::from_millis(50);

/// A port, and whether it is one of IPv6: each family has a socket of its own. A Gateway's socket also has its address.
type PortKey = (u16, bool, Option<IpAddr>);

/// Chooses the endpoints for a client of a port that is not a Service's.
type Chooser = Arc<dyn Fn(SocketAddr) -> Option<Arc<Backends>> + Send + Sync>;

/// The one that a client has come through.
fn door(caller: Caller) -> PortKey {
    (caller.port, caller.addr.is_ipv6(), caller.socket)
}

/// Where the datagrams of clients outside and those of pods meet.
pub(crate) struct UdpGate {
    began: Instant,
    flows: Mutex<Flows>,
    /// Whether there is any flow: pods' datagrams need not look otherwise.
    used: AtomicBool,
    sockets: RwLock<BTreeMap<PortKey, Arc<UdpSocket>>>,
    /// For the ports of single Pods and of Gateways.
    choosers: RwLock<BTreeMap<PortKey, Chooser>>,
}

impl UdpGate {
    pub(crate) fn new() -> UdpGate {
        UdpGate {
            began: Instant::now(),
            flows: Mutex::new(Flows::new(FLOWS_MAX)),
            used: AtomicBool::new(false),
            sockets: RwLock::default(),
            choosers: RwLock::default(),
        }
    }

    /// Sends what an endpoint says to what it believes to be a client. `false`: it is nobody of ours. What the host's
    /// socket has no room for is lost.
    pub(crate) fn answer(&self, endpoint: SocketAddr, to: SocketAddr, payload: &[u8]) -> bool {
        if !self.used.load(Ordering::Relaxed) {
            return false;
        }
        let Some(caller) = self.flows.lock().answered(self.now(), endpoint, to) else { return false };
        let socket = self.sockets.read().get(&door(caller)).cloned();
        if let Some(Err(error)) = socket.map(|socket| socket.try_send_to(payload, caller.addr)) {
            tracing::trace!(%error, "dropped a reply through a node port");
        }
        true
    }

    fn now(&self) -> Time {
        Time::from_ms(i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    /// Does something with the flows, those that were silent for too long having been forgotten.
    fn with<R>(&self, work: impl FnOnce(&mut Flows, Time) -> R) -> R {
        let now = self.now();
        let mut flows = self.flows.lock();
        flows.expire(now);
        let result = work(&mut flows, now);
        self.used.store(!flows.is_empty(), Ordering::Relaxed);
        result
    }
}

/// The socket of a port, known to the switch as long as it is served.
pub(super) struct Open {
    switch: Switch,
    door: PortKey,
    socket: Arc<UdpSocket>,
}

impl Drop for Open {
    fn drop(&mut self) {
        let gate = self.switch.udp_gate();
        gate.sockets.write().remove(&self.door);
        gate.choosers.write().remove(&self.door);
        gate.with(|flows, _| flows.close_port(self.door.0, self.door.2));
    }
}

/// Opens a socket for the port that services know as `number`. Answers find their socket by that number, so that no two may have
/// one, on whichever addresses.
pub(super) fn open(switch: &Switch, addr: SocketAddr, number: u16) -> io::Result<Open> {
    bind(switch, addr, (number, addr.is_ipv6(), None))
}

#[expect(clippy::disallowed_methods, reason = "`Switch::open_port` has checked the claim")]
fn bind(switch: &Switch, addr: SocketAddr, door: PortKey) -> io::Result<Open> {
    let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, None)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&addr.into())?;
    socket.set_nonblocking(true)?;
    let socket = Arc::new(UdpSocket::from_std(socket.into())?);
    match switch.udp_gate().sockets.write().entry(door) {
        Entry::Occupied(_) => return Err(io::ErrorKind::AddrInUse.into()),
        Entry::Vacant(place) => {
            place.insert(socket.clone());
        }
    }
    Ok(Open { switch: switch.clone(), door, socket })
}

/// Opens a port that one pod has.
pub(super) fn open_for_pod(switch: &Switch, addr: SocketAddr, backends: Backends) -> io::Result<Open> {
    let open = open(switch, addr, addr.port())?;
    let backends = Arc::new(backends);
    switch.udp_gate().choosers.write().insert(open.door, Arc::new(move |_| Some(backends.clone())));
    Ok(open)
}

impl Switch {
    /// Opens a UDP socket of the host, and returns the task that forwards its datagrams like those of a node port.
    /// `choose` must return the same Service for all datagrams of a client. Call it through [`Switch::open_port`].
    pub fn serve_udp<F>(&self, addr: SocketAddr, choose: F) -> io::Result<impl Future<Output = ()> + use<F>>
    where
        F: Fn(SocketAddr) -> Option<Arc<Backends>> + Send + Sync + 'static,
    {
        let open = bind(self, addr, (addr.port(), addr.is_ipv6(), Some(addr.ip())))?;
        self.udp_gate().choosers.write().insert(open.door, Arc::new(choose));
        Ok(receive(self.clone(), open, addr.port()))
    }
}

/// Takes a port's datagrams in until it is aborted.
pub(super) async fn receive(switch: Switch, open: Open, port: u16) {
    let mut buffer = vec![0; PAYLOAD_MAX];
    loop {
        let received = open.socket.recv_from(&mut buffer);
        let received = if switch.udp_gate().used.load(Ordering::Relaxed) {
            match tokio::time::timeout(SWEEP, received).await {
                Ok(received) => received,
                Err(_) => {
                    switch.udp_gate().with(|_, _| ());
                    continue;
                }
            }
        } else {
            received.await
        };
        match received {
            Ok((len, addr)) => {
                forward(&switch, Caller { port, socket: open.door.2, addr }, Bytes::copy_from_slice(&buffer[..len]));
            }
            Err(error) => {
                switch.duties().note_failure("receiving datagrams on a node port", error);
                tokio::time::sleep(RECEIVE_REST).await;
            }
        }
    }
}

/// Passes a client's datagram on; one that nobody takes is lost.
fn forward(switch: &Switch, caller: Caller, payload: Bytes) {
    let Some(backends) = called(switch, caller) else { return };
    if backends.wakes && backends.endpoints.is_empty() {
        return switch.when_awake(backends, caller.addr.ip(), move |switch| forward(switch, caller, payload));
    }
    let Some((flow, target)) = flow(switch, &backends, caller) else { return };
    // As for other routes, a hand-written EndpointSlice must not expose another namespace's Pod through a Gateway.
    let owner = caller.socket.map(|_| &*backends.service.namespace);
    let judge_far = |node: &NodeName| match owner.map(|owner| switch.judge_namespace(flow.endpoint.ip(), node, owner)) {
        None | Some(Verdict::Allowed) => switch.judge_far(caller.addr.ip(), flow.endpoint, node, Proto::Udp),
        Some(verdict) => verdict,
    };
    match target {
        Target::Pod(pod) if owner.is_some_and(|owner| pod.identity.namespace != owner) => {}
        Target::Pod(pod) => {
            let contact = Contact::from_outside(caller.addr.ip(), flow.endpoint.port(), Proto::Udp);
            if switch.judge(&pod, &contact) == Verdict::Allowed
                && let Some(mailbox) = pod.mailbox(flow.endpoint)
            {
                mailbox.deliver(payload, flow.seen_as);
            }
        }
        Target::Node(node) => match judge_far(&node) {
            Verdict::Allowed => {
                if let Some(remote) = switch.remote() {
                    remote.send_udp(&node, flow.seen_as, flow.endpoint, payload);
                }
            }
            Verdict::Denied => {}
            Verdict::Unknown(node) => {
                switch.after_identifying(node, flow.endpoint.ip(), move |switch| forward(switch, caller, payload));
            }
        },
        Target::Outside | Target::Dns => {}
    }
}

/// Who answers on the port that a client uses, if they let it in.
fn called(switch: &Switch, caller: Caller) -> Option<Arc<Backends>> {
    let chooser = switch.udp_gate().choosers.read().get(&door(caller)).cloned();
    let of_service = || switch.node_port(NodePort { proto: Proto::Udp, number: caller.port }, caller.addr.ip());
    match chooser {
        Some(choose) => choose(caller.addr),
        None => of_service().filter(|backends| caller.socket.is_none() && backends.allows_client(caller.addr.ip())),
    }
}

/// The client's flow and where its endpoint is: the one that it has, or a new one if that endpoint does not answer for
/// the service any more.
fn flow(switch: &Switch, backends: &Backends, caller: Caller) -> Option<(Flow, Target)> {
    let gate = switch.udp_gate();
    if let Some(flow) = gate.with(|flows, now| flows.asked(now, caller)) {
        if backends.endpoint(flow.endpoint).is_some()
            && !switch.should_leave(backends, flow.endpoint, &[])
            && let Ok(target) = switch.target(flow.endpoint)
        {
            return Some((flow, target));
        }
        gate.with(|flows, _| flows.close(caller));
    }
    let mut tried = Vec::new();
    let now = switch.now();
    loop {
        let call = Call { client: caller.addr.ip(), origin: Origin::Outside, now, tried: &tried };
        let pick = switch.pick_for(backends, &call)?;
        // An endpoint outside of the cluster would need a socket of the host for each client.
        let target = match switch.target(pick.addr) {
            Ok(target @ (Target::Pod(_) | Target::Node(_))) => target,
            Ok(Target::Outside | Target::Dns) | Err(_) => {
                backends.refused(pick.addr, switch.now());
                tried.push(pick.addr);
                continue;
            }
        };
        let address = switch.gateway(pick.addr.ip())?;
        let own = matches!(target, Target::Pod(_)) && is_shown(switch, caller.addr.ip(), pick.addr.ip());
        let namespace = match &target {
            // A host port has no Service.
            Target::Pod(pod) if backends.service.namespace.is_empty() => pod.identity.namespace.as_str(),
            _ => &backends.service.namespace,
        };
        let opened = gate.with(|flows, now| flows.open(now, caller, (namespace, &pick), Mask { address, own }));
        if opened.is_none() {
            tracing::debug!(port = caller.port, "rejected a client: too many UDP flows through node ports");
        }
        return opened.map(|flow| (flow, target));
    }
}

/// Whether a pod may see a client's own address: nobody inside of the cluster can have it, and a program that listens by IPv4
/// can answer there.
fn is_shown(switch: &Switch, client: IpAddr, pod: IpAddr) -> bool {
    is_open(client) && !switch.may_be_inside(client) && (client.to_canonical().is_ipv4() || pod.is_ipv6())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::switch::Config;

    #[tokio::test]
    async fn a_client_is_shown_to_pods_that_can_answer_there() {
        let switch = Switch::new(Config::new(NodeName::new("n"), [192, 0, 2, 1].into()));
        let of_ipv4 = "10.64.0.2";
        let of_ipv6 = "fd64:686f:7700:1::a40:2";
        for (client, pod, expected) in [
            ("192.0.2.7", of_ipv4, true),
            ("192.0.2.7", of_ipv6, true),
            ("2001:db8::7", of_ipv6, true),
            ("2001:db8::7", of_ipv4, false),
            ("10.64.0.9", of_ipv4, false),
            ("127.0.0.1", of_ipv4, false),
        ] {
            assert_eq!(is_shown(&switch, client.parse().unwrap(), pod.parse().unwrap()), expected, "{client} {pod}");
        }
    }
}
