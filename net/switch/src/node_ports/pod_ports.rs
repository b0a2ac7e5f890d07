//! Host ports of individual Pods (`hostPort`). Each forwards to one Pod and is open for that Pod's lifetime.

use super::forwarded::Forwarded;
use super::leases::{Leases, PortLease};
use super::restart::{HostListener, Listeners};
use super::{CONNECTIONS_MAX, RETRY, is_address_lost, tcp, udp};
use crate::descriptors::{self, PortPermit};
use crate::node_ports::service_sockets::ServiceSockets;
use crate::pod::PodNet;
use crate::pod::listener::HostIncoming;
use crate::policy::{Contact, Verdict};
use crate::switch::Switch;
use dhow_mesh::claims::{Claim, Holder, HolderKind, Server, SocketRequest, Usage};
use dhow_mesh::{Backends, Frontend, Proto};
use dhow_tasks::{Shares, boxed};
use dhow_types::Time;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The shortest time between two looks at the table of claims, which every host port takes for itself.
const RENEW_GAP: Duration = Duration::from_millis(200);
/// The interval at which a host port checks whether its Pod listens again after a restart of the node.
const RESUME_CHECK: Duration = Duration::from_millis(50);

/// A port of the host for a port of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// Its protocol.
    pub proto: Proto,
    /// Where the host listens.
    pub at: SocketAddr,
    /// The pod's port.
    pub target: u16,
}

/// What happened to a port of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostPortEvent {
    /// It is open by another number than was asked for, which only administrators may have.
    Moved(SocketAddr),
    /// It cannot be opened; it is tried again.
    Failed(String),
}

/// The ports of the host that one pod has. Dropping it closes them.
#[derive(Debug, Default)]
pub struct HostPorts {
    _tasks: JoinSet<()>,
}

impl HostPorts {
    /// Opens ports for a pod, those that are taken as soon as they are free. `tell` hears of what is not as it was asked for.
    /// `since` is the date of the Pod's claims.
    pub fn open(
        net: &PodNet,
        ports: Vec<HostPort>,
        since: Time,
        tell: impl Fn(HostPort, HostPortEvent) + Send + Sync + 'static,
    ) -> Self {
        let mut tasks = JoinSet::new();
        let tell = Arc::new(tell);
        for port in ports {
            let net = net.clone();
            let tell = tell.clone();
            tasks.spawn(boxed(async move { keep_open(&net, port, since, |event| tell(port, event)).await }));
        }
        Self { _tasks: tasks }
    }
}

/// The ports of the host that are open for pods.
pub(crate) struct OpenPorts {
    /// Who answers. Pods on the host's network reach them by the loopback.
    of_pods: RwLock<BTreeMap<(Proto, SocketAddr), Arc<Backends>>>,
    pub(super) of_services: ServiceSockets,
    /// The connections from outside that the node may have through node ports and these.
    pub(super) limit: Shares,
    pub(super) leases: Leases,
    pub(super) listeners: Listeners,
    pub(super) forwarded: Forwarded,
}

impl Default for OpenPorts {
    fn default() -> Self {
        Self {
            of_pods: RwLock::default(),
            of_services: ServiceSockets::default(),
            limit: Shares::new(CONNECTIONS_MAX),
            leases: Leases::default(),
            listeners: Listeners::default(),
            forwarded: Forwarded::default(),
        }
    }
}

impl OpenPorts {
    /// Counts a connection, unless its namespace has used up a share.
    pub(super) fn admit(&self, namespace: &str) -> Option<PortPermit> {
        Some(Box::new([self.limit.take(namespace)?, descriptors::take(namespace, 1)?]))
    }

    /// Returns the Pod that listens on exactly this address, or on all addresses if `is_own` says that this is one of the node's.
    pub(crate) fn at(&self, to: SocketAddr, proto: Proto, is_own: impl FnOnce() -> bool) -> Option<Arc<Backends>> {
        let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let [exact, wildcard] = {
            let ports = self.of_pods.read();
            [to, SocketAddr::new(any, to.port())].map(|at| ports.get(&(proto, at)).cloned())
        };
        exact.or_else(|| wildcard.filter(|_| is_own()))
    }

    /// Who answers at an address of the loopback. A port of the node's address is on the loopback as well, as one of all
    /// addresses would be.
    pub(crate) fn find(&self, to: SocketAddr, proto: Proto) -> Option<Arc<Backends>> {
        let ports = self.of_pods.read();
        let of_port = ports.iter().filter(|((of, at), _)| *of == proto && at.port() == to.port());
        let found = of_port.filter(|((_, at), _)| at.ip() == to.ip() || !at.ip().is_loopback());
        found.min_by_key(|((_, at), _)| at.ip() != to.ip()).map(|(_, backends)| backends.clone())
    }
}

/// A place in [`OpenPorts`], for as long as it is kept.
struct Published {
    switch: Switch,
    port: (Proto, SocketAddr),
}

impl Published {
    fn new(net: &PodNet, at: SocketAddr, port: HostPort) -> Self {
        let switch = net.switch.clone();
        let key = (port.proto, at);
        let backends = Backends::of_pod(SocketAddr::new(net.ip(), port.target));
        switch.open_ports().of_pods.write().insert(key, Arc::new(backends));
        Self { switch, port: key }
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        self.switch.open_ports().of_pods.write().remove(&self.port);
    }
}

/// A host port's entry in the table of claims, for as long as it is kept.
struct Claimed(Switch, Claim);

impl Claimed {
    fn new(net: &PodNet, at: Frontend, since: Time) -> Self {
        let pod = net.identity();
        let holder =
            Holder { kind: HolderKind::Pod, namespace: pod.namespace.as_str().into(), name: pod.name.as_str().into() };
        let claim = Claim { at, usage: Usage::HostPort, since, holder: Arc::new(holder), index: 0 };
        net.switch.change_claims(|claims| {
            claims.extend([claim.clone()]);
            true
        });
        Self(net.switch.clone(), claim)
    }
}

impl Drop for Claimed {
    fn drop(&mut self) {
        self.0.change_claims(|claims| claims.withdraw(&self.1));
    }
}

async fn keep_open(net: &PodNet, port: HostPort, since: Time, tell: impl Fn(HostPortEvent)) {
    let mut at = port.at;
    let mut told = None;
    let mut moves = net.switch.moves();
    let mut claimed = None::<Claimed>;
    let mut changes = net.switch.changes();
    loop {
        let ip = net.switch.current_ip(port.at.ip());
        at.set_ip(ip);
        let frontend = Frontend::of(at, port.proto);
        claimed.take_if(|old| old.1.at != frontend);
        let claim = claimed.get_or_insert_with(|| Claimed::new(net, frontend, since)).1.clone();
        while net.switch.holds_ports() && changes.changed().await.is_ok() {}
        let request = SocketRequest { server: Server::Pod(claim), frontend, socket: at };
        let moved = async { while moves.changed().await.is_ok() && net.switch.current_ip(port.at.ip()) == ip {} };
        let error = tokio::select! {
            served = serve(net, request, port) => match served {
                Ok(()) => continue,
                Err(error) => error,
            },
            () = moved => continue,
        };
        if error.kind() == io::ErrorKind::PermissionDenied
            && let Some(fallback) = Frontend::fallback(at.port())
        {
            at.set_port(fallback);
            tell(HostPortEvent::Moved(at));
            continue;
        }
        let is_lost = is_address_lost(&net.switch, ip, &error);
        let error = error.to_string();
        if !is_lost && told.as_ref() != Some(&error) {
            tell(HostPortEvent::Failed(error.clone()));
            told = Some(error);
        }
        let _elapsed = tokio::time::timeout(RETRY, moves.changed()).await;
    }
}

/// Serves a port until its lease ends.
async fn serve(net: &PodNet, request: SocketRequest, port: HostPort) -> io::Result<()> {
    let switch = &net.switch;
    let at = request.socket;
    match port.proto {
        Proto::Tcp => {
            let (listener, lease) = switch.listen(request)?;
            let _published = Published::new(net, at, port);
            tokio::select! {
                never = accept(net, listener, port.target) => match never {},
                () = until_lost(switch, lease) => Ok(()),
            }
        }
        Proto::Udp => {
            let backends = Backends::of_pod(SocketAddr::new(net.ip(), port.target));
            let (open, lease) = switch.open_port(request, |at| udp::open_for_pod(switch, at, backends))?;
            let _published = Published::new(net, at, port);
            tokio::select! {
                () = udp::receive(switch.clone(), open, at.port()) => Err(io::ErrorKind::ConnectionAborted.into()),
                () = until_lost(switch, lease) => Ok(()),
            }
        }
    }
}

async fn until_lost(switch: &Switch, mut lease: PortLease) {
    let mut changes = switch.changes();
    while lease.renew(switch) {
        tokio::time::sleep(RENEW_GAP).await;
        changes.changed().await.expect("the switch holds the sender");
    }
}

/// Gives each connection to whoever listens in the pod. One that nobody takes, or that a policy denies, is reset.
async fn accept(net: &PodNet, listener: HostListener, target: u16) -> Infallible {
    while net.switch.is_resuming() && net.pod.listening_on(target).is_none() {
        tokio::time::sleep(RESUME_CHECK).await;
    }
    loop {
        match listener.accept().await {
            Ok((socket, client)) => hand_over(net, socket, client, target),
            Err(error) => {
                tracing::debug!(%error, "accepting on a host port failed");
                tokio::time::sleep(tcp::ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

fn hand_over(net: &PodNet, socket: TcpStream, client: SocketAddr, target: u16) {
    let Some(permit) = net.switch.open_ports().admit(&net.identity().namespace) else {
        return tcp::reset_on_drop(&socket);
    };
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "setting TCP_NODELAY failed");
    }
    dhow_outbound::keep_alive(&socket);
    let contact = Contact::from_outside(client.ip(), target, Proto::Tcp);
    if net.switch.judge(&net.pod, &contact) != Verdict::Allowed {
        return tcp::reset_on_drop(&socket);
    }
    let Ok(socket) = socket.into_std() else { return };
    // A program may listen by IPv4 alone. Trying both addresses would count a refusal that no client sees.
    let [same_family, first] = [net.ip_towards(client.ip()), net.ip()].map(|ip| SocketAddr::new(ip, target));
    let local = if net.pod.has_socket(same_family, Proto::Tcp) { same_family } else { first };
    let incoming = HostIncoming { socket, local, peer: client, load: None, permit: Some(permit) };
    if let Some(refused) = net.pod.hand_over(incoming) {
        tcp::reset_on_drop(&refused.socket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NetError;
    use crate::node_ports::NodePort;
    use crate::node_ports::service_sockets::Registration;
    use crate::pod::PodIdentity;
    use crate::switch::Config;
    use dhow_mesh::{Update, Workload};
    use dhow_types::{NodeName, Uid};
    use serde_json::json;
    use tokio::io::AsyncReadExt;

    /// Adds a Pod in a namespace of its own name.
    fn add_pod(switch: &Switch, name: &str, last: u8) -> PodNet {
        let net = switch.add_pod(PodIdentity {
            uid: Uid::new(name),
            namespace: name.to_owned(),
            name: name.to_owned(),
            ips: IpAddr::from([10, 64, 0, last]).into(),
            hostname: name.to_owned(),
            service_account: "default".to_owned(),
        });
        switch.set_workload(&Uid::new(name), Workload { namespace: name.into(), ..Workload::default() });
        net
    }

    /// The ports are only published, and egress is closed: no host socket is involved.
    #[tokio::test]
    async fn a_pod_that_calls_a_host_port_is_judged_as_itself() {
        let mut config = Config::new(NodeName::new("n"), IpAddr::from([192, 0, 2, 1]));
        config.egress.closed = true;
        let switch = Switch::new(config);
        let [server, friend, stranger] =
            [("a", 2), ("b", 3), ("c", 4)].map(|(name, last)| add_pod(&switch, name, last));
        let spec = json!({"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "10.64.0.3/32"}}]}]});
        switch.apply(Update::policy(&json!({"metadata": {"name": "p", "namespace": "a"}, "spec": spec})).unwrap());
        let any = "0.0.0.0:80".parse().unwrap();
        let to = "192.0.2.1:9090".parse().unwrap();
        let listener = server.listen(any, 8).unwrap();
        let socket = server.udp_bind(any).unwrap();
        for at in [to, "0.0.0.0:9090".parse().unwrap()] {
            let _published =
                [Proto::Tcp, Proto::Udp].map(|proto| Published::new(&server, at, HostPort { proto, at, target: 80 }));
            let _call = friend.connect(to).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().peer_addr().ip(), friend.ip());
            assert_eq!(stranger.connect(to).await.err(), Some(NetError::Denied));
            for (pod, is_heard) in [(&friend, true), (&stranger, false)] {
                assert_eq!(pod.udp_bind(any).unwrap().try_send_to("?".into(), to), Ok(true));
                assert_eq!(socket.try_recv().is_some(), is_heard);
            }
        }
    }

    /// The sockets are only registered, and egress is closed: no host socket is involved.
    #[tokio::test]
    async fn a_pod_that_calls_a_host_socket_of_a_service_is_judged_as_itself() {
        let mut config = Config::new(NodeName::new("n"), IpAddr::from([192, 0, 2, 1]));
        config.egress.closed = true;
        let switch = Switch::new(config);
        let [server, friend, stranger] =
            [("a", 2), ("b", 3), ("c", 4)].map(|(name, last)| add_pod(&switch, name, last));
        let metadata = json!({"name": "web", "namespace": "a", "labels": {"kubernetes.io/service-name": "web"}});
        let policy = json!({"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": "10.64.0.3/32"}}]}]});
        let ports = json!([{"port": 80}]);
        let endpoints = json!([{"addresses": ["10.64.0.2"]}]);
        let service =
            json!({"type": "LoadBalancer", "clusterIP": "10.43.0.7", "externalIPs": ["192.0.2.1"], "ports": ports});
        for update in [
            Update::policy(&json!({"metadata": metadata, "spec": policy})),
            Update::service(&json!({"metadata": metadata, "spec": service})),
            Update::slice(&json!({"metadata": metadata, "ports": ports, "endpoints": endpoints})),
            Update::namespace(&json!({"metadata": {"name": "b", "labels": {"dhow.dev/isolation": "strict"}}})),
        ] {
            switch.apply(update.unwrap());
        }
        let listener = server.listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
        for (number, at) in [(80, "192.0.2.1:8080"), (80, "0.0.0.0:8080"), (tcp::OF_SERVICE, "192.0.2.1:80")] {
            let at: SocketAddr = at.parse().unwrap();
            let to = SocketAddr::new(switch.node_ip(), at.port());
            let register = || Registration::new(&switch, NodePort { proto: Proto::Tcp, number }, at);
            let replaced = register();
            let current = register();
            drop(replaced);
            let _call = friend.connect(to).await.unwrap();
            assert_eq!(listener.accept().await.unwrap().peer_addr().ip(), friend.ip());
            assert_eq!(stranger.connect(to).await.err(), Some(NetError::Denied));
            drop(current);
            assert!(friend.connect(to).await.is_err(), "{at}");
        }
    }

    #[tokio::test]
    async fn a_connection_counts_toward_its_namespace_as_long_as_it_lives() {
        let switch = Switch::new(Config::new(NodeName::new("n"), IpAddr::from([127, 0, 0, 1])));
        let pod = add_pod(&switch, "a", 2);
        let listener = pod.listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
        let at = dhow_testing::reserve_address([127, 0, 0, 1]).unwrap();
        let _open =
            HostPorts::open(&pod, vec![HostPort { proto: Proto::Tcp, at, target: 80 }], Time::default(), |_, _| {});
        let limit = &switch.open_ports().limit;
        let take_all = |namespace| std::iter::from_fn(|| limit.take(namespace)).collect::<Vec<_>>();
        let _others = take_all("b");
        let used = || limit.held("a");
        let deadline = dhow_testing::Deadline::new("the connection's start and end");
        let _call = loop {
            deadline.check();
            match TcpStream::connect(at).await {
                Ok(call) => break call,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let stream = listener.accept().await.unwrap();
        assert_eq!(used(), 1);
        let rest = take_all("a");
        let refused = async { TcpStream::connect(at).await?.read_u8().await };
        assert_eq!(refused.await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        drop((stream, rest));
        while used() > 0 {
            deadline.check();
            tokio::task::yield_now().await;
        }
    }
}
