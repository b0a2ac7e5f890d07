//! Keeps the node's TCP ports open across a restart of its process.
//!
//! The old process stops accepting and gives its listening sockets away, so new connections wait in the kernel. The new
//! process takes each socket when the table of claims grants its address, and holds connections until their Pod is ready.

use super::tcp;
use crate::switch::Switch;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

/// The time that a stopping program gets for requests that have outlasted a hand-over, while new connections wait.
pub const LATE_REQUESTS_GRACE: Duration = Duration::from_millis(500);
/// Inherited sockets that nothing has claimed after this time are closed. An offline node opens its ports after 10 s.
const UNCLAIMED_MAX: Duration = Duration::from_secs(20);
/// The time after the start in which connections wait for this node's Pods, as long as for a scale-up from zero.
const RESUME_MAX: Duration = Duration::from_secs(60);

/// The listening sockets of an earlier process that nothing has claimed yet. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct InheritedSockets(Arc<Mutex<BTreeMap<SocketAddr, std::net::TcpListener>>>);

/// A listening TCP socket of the host.
pub struct HostListener {
    socket: Arc<TcpListener>,
    address: SocketAddr,
    switch: Switch,
}

/// The listening sockets of one switch.
#[derive(Default)]
pub(super) struct Listeners {
    inherited: OnceLock<InheritedSockets>,
    open: Mutex<BTreeMap<SocketAddr, Weak<TcpListener>>>,
    is_handing_over: AtomicBool,
}

impl InheritedSockets {
    /// Keeps the listening TCP sockets among `descriptors`, and closes the others.
    pub fn new(descriptors: Vec<OwnedFd>) -> Self {
        let listening = descriptors.into_iter().filter(|fd| rustix::net::sockopt::socket_acceptconn(fd) == Ok(true));
        let sockets = listening.map(std::net::TcpListener::from);
        let by_address = sockets.filter_map(|socket| Some((socket.local_addr().ok()?, socket))).collect();
        Self(Arc::new(Mutex::new(by_address)))
    }

    /// Returns whether no socket is left.
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Removes all sockets that are left.
    pub fn take_all(&self) -> Vec<OwnedFd> {
        std::mem::take(&mut *self.0.lock()).into_values().map(OwnedFd::from).collect()
    }

    /// Returns the socket with this address, or a new one. Others that are in its way are closed.
    fn take_or_bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let mut sockets = self.0.lock();
        if let Some(socket) = sockets.remove(&address) {
            socket.set_nonblocking(true)?;
            // If the address is free, the socket belongs to another network namespace.
            return tcp::listen(address).or_else(|_| TcpListener::from_std(socket));
        }
        sockets.retain(|other, _| {
            let has_wildcard = other.ip().is_unspecified() || address.ip().is_unspecified();
            !(has_wildcard && other.port() == address.port() && other.is_ipv4() == address.is_ipv4())
        });
        tcp::listen(address)
    }

    /// Returns a copy of the socket with this address, or a new one. All inherited sockets stay for the next process.
    fn copy_or_bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let Some(socket) = self.0.lock().get(&address).map(std::net::TcpListener::try_clone).transpose()? else {
            return tcp::listen(address);
        };
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket)
    }
}

impl HostListener {
    /// Call it inside a tokio runtime.
    pub(super) fn open(switch: &Switch, address: SocketAddr) -> io::Result<Self> {
        let listeners = &switch.open_ports().listeners;
        // Under this lock, a hand-over finds an inherited socket either among the open ones or among the unclaimed ones.
        let mut open = listeners.open.lock();
        let socket = Arc::new(match listeners.inherited.get() {
            Some(inherited) if switch.is_handing_over() => inherited.copy_or_bind(address)?,
            Some(inherited) => inherited.take_or_bind(address)?,
            None => tcp::listen(address)?,
        });
        let address = socket.local_addr()?;
        open.insert(address, Arc::downgrade(&socket));
        Ok(Self { socket, address, switch: switch.clone() })
    }

    /// Returns its address, with the port that the host has chosen.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Waits for a connection. After [`Switch::hand_over`], all are left for the next process. Cancel-safe.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        poll_fn(|cx| if self.switch.is_handing_over() { Poll::Pending } else { self.socket.poll_accept(cx) }).await
    }
}

impl Drop for HostListener {
    fn drop(&mut self) {
        self.switch.open_ports().listeners.open.lock().remove(&self.address);
    }
}

impl Switch {
    /// Continues the work of an earlier process: uses its sockets, and lets connections wait for this node's Pods. Call
    /// it before the tables are filled.
    pub fn resume(&self, inherited: InheritedSockets) {
        if self.open_ports().listeners.inherited.set(inherited.clone()).is_err() {
            return;
        }
        self.set_resuming(true);
        let switch = self.clone();
        let began = Instant::now();
        self.spawn(async move {
            sleep_until(began + UNCLAIMED_MAX).await;
            let sockets = inherited.take_all().len();
            if sockets > 0 {
                tracing::info!(sockets, "closed the ports that nothing has claimed since the restart");
            }
            sleep_until(began + RESUME_MAX).await;
            switch.set_resuming(false);
        });
    }

    /// Returns whether connections still wait for the Pods that a restart has stopped.
    pub fn is_resuming(&self) -> bool {
        self.tables().is_resuming()
    }

    /// Accepts no more connections from the host, and returns copies of the listening sockets, the lowest port first.
    /// Connections that wait for a Pod are refused from now on, because this process starts no more.
    pub fn hand_over(&self) -> Vec<OwnedFd> {
        let listeners = &self.open_ports().listeners;
        listeners.is_handing_over.store(true, Ordering::Relaxed);
        self.announce_change();
        let open = listeners.open.lock();
        let by_port: BTreeMap<_, _> = open.iter().map(|(at, socket)| ((at.port(), at.ip()), socket)).collect();
        by_port.values().filter_map(|socket| socket.upgrade()?.as_fd().try_clone_to_owned().ok()).collect()
    }

    /// Returns whether [`Self::hand_over`] has been called.
    pub fn is_handing_over(&self) -> bool {
        self.open_ports().listeners.is_handing_over.load(Ordering::Relaxed)
    }

    /// Waits until [`Self::hand_over`] has been called.
    pub async fn handing_over(&self) {
        self.changes().wait_for(|_| self.is_handing_over()).await.map(drop).expect("the switch holds the sender");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NetError;
    use crate::pod::{PodIdentity, PodNet};
    use crate::switch::Config;
    use dhow_mesh::Update;
    use dhow_types::{NodeName, Uid};
    use serde_json::json;
    use std::net::IpAddr;

    fn switch() -> Switch {
        Switch::new(Config::new(NodeName::new("n"), [127, 0, 0, 1].into()))
    }

    fn add_pod(switch: &Switch, last: u8) -> PodNet {
        switch.add_pod(PodIdentity {
            uid: Uid::new(last.to_string()),
            namespace: "d".to_owned(),
            name: format!("p{last}"),
            ips: IpAddr::from([10, 64, 0, last]).into(),
            hostname: format!("p{last}"),
            service_account: "default".to_owned(),
        })
    }

    #[tokio::test]
    async fn a_connection_waits_for_the_next_process_and_an_unclaimed_port_closes() {
        let old = switch();
        let listeners = [(); 2].map(|()| HostListener::open(&old, "127.0.0.1:0".parse().unwrap()).unwrap());
        let [claimed, unclaimed] = listeners.each_ref().map(HostListener::local_addr);
        let mut sockets = old.hand_over();
        let client = TcpStream::connect(claimed).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_millis(20), listeners[0].accept()).await.is_err());
        drop(listeners);

        sockets.push(std::fs::File::open("/dev/null").unwrap().into());
        let new = switch();
        new.resume(InheritedSockets::new(sockets));
        let listener = HostListener::open(&new, claimed).unwrap();
        assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
        assert!(std::net::TcpStream::connect(unclaimed).is_ok());
        tokio::time::pause();
        tokio::time::sleep(UNCLAIMED_MAX + Duration::from_secs(1)).await;
        assert!(std::net::TcpStream::connect(unclaimed).is_err());
        assert!(std::net::TcpStream::connect(claimed).is_ok());
    }

    #[tokio::test]
    async fn a_socket_that_is_claimed_after_a_hand_over_is_passed_on() {
        let socket = tcp::listen("127.0.0.1:0".parse().unwrap()).unwrap().into_std().unwrap();
        let address = socket.local_addr().unwrap();
        let inherited = InheritedSockets::new(vec![socket.into()]);
        let switch = switch();
        switch.resume(inherited.clone());
        assert!(switch.hand_over().is_empty());
        let _listener = HostListener::open(&switch, address).unwrap();
        assert_eq!(inherited.take_all().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn connections_wait_only_for_pods_of_this_node_and_only_for_a_while() {
        let switch = switch();
        switch.resume(InheritedSockets::default());
        let put = |last: u8, node: &str, ready: bool| {
            let name = format!("s{last}");
            let metadata = json!({"name": name, "namespace": "d", "labels": {"kubernetes.io/service-name": name}});
            let ports = json!([{"port": 80}]);
            let spec = json!({"clusterIP": format!("10.43.0.{last}"), "ports": ports});
            let endpoint =
                json!({"addresses": [format!("10.64.0.{last}")], "nodeName": node, "conditions": {"ready": ready}});
            switch.apply(Update::service(&json!({"metadata": metadata, "spec": spec})).unwrap());
            switch
                .apply(Update::slice(&json!({"metadata": metadata, "ports": ports, "endpoints": [endpoint]})).unwrap());
        };
        let client = add_pod(&switch, 9);
        let call = |last: u8| client.connect(SocketAddr::from(([10, 43, 0, last], 80)));
        [(2, "n"), (3, "n"), (4, "other")].into_iter().for_each(|(last, node)| put(last, node, false));
        let began = Instant::now();
        let [returning, lost] = [2, 3].map(call);
        assert_eq!(call(4).await.err(), Some(NetError::Refused));
        assert_eq!(began.elapsed(), Duration::ZERO);

        tokio::time::sleep(Duration::from_secs(10)).await;
        let _listener = add_pod(&switch, 2).listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
        put(2, "n", true);
        assert!(returning.await.is_ok());
        assert!(lost.await.is_err());
        assert_eq!(began.elapsed().as_secs(), RESUME_MAX.as_secs());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(call(3).await.err(), Some(NetError::Refused));
    }
}
