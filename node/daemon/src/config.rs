//! Configuration of a node agent.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_agent::eviction::Thresholds;
use dhow_api::validate;
use dhow_engine::{Code, Compiler, HostInterface};
use dhow_files::Access;
use dhow_image::Registries;
use dhow_pki::Identity;
use dhow_spans::Tracer;
use dhow_types::{ColdSort, IpPair, NodeName};

use crate::node::address::next_address;
use crate::{JoinError, JoinedIdentity, join};

/// How long the start waits for the address of an API server that has a name.
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The pause before the next look for a route to it.
const ROUTE_RETRY: Duration = Duration::from_secs(1);
/// How long a node waits for a route if it had an address before.
const ROUTE_MAX: Duration = Duration::from_secs(10);
/// The file in the data directory that holds this address.
const ADDRESS_FILE: &str = "address";
/// An address of IPv6 that belongs to no machine: the system says by which way it would go there.
const WORLD: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

/// Everything that a node agent needs; parsed and defaulted by the binary.
#[derive(Clone)]
pub struct Config {
    /// The name of this node's object.
    pub name: NodeName,
    /// How to reach the API server with this node's identity.
    pub client: dhow_client::Config,
    /// This node's key and certificate, for QUIC.
    pub identity: Identity,
    /// The cluster's CA, in PEM.
    pub ca_pem: String,
    /// `host:port` at which the control node listens for agents by QUIC.
    pub control_quic: String,
    /// Where this node keeps images, compiled code, volumes and logs.
    pub data_dir: PathBuf,
    /// Whether `file://` images may be run.
    pub allow_file_images: bool,
    /// If not empty, `file://` images are allowed below these directories and nowhere else.
    pub file_image_dirs: Vec<PathBuf>,
    /// Directories of the host below which pods may mount what they name.
    pub allow_host_paths: Vec<PathBuf>,
    /// The address under which other nodes reach this one.
    pub node_ip: IpAddr,
    /// The address on which NodePorts are opened; `None` opens none (a further agent of the same process).
    pub node_port_ip: Option<IpAddr>,
    /// The ports that stand for 80 and 443, if they are not to be these or 8080 and 8443; 0 is any that is free. They open on
    /// the same address, when an Ingress needs them.
    pub ingress_ports: BTreeMap<u16, u16>,
    /// Trusted load balancers, HSTS and the access log of Ingresses and Gateways.
    pub ingress: dhow_ingress::Settings,
    /// The address on which pods get the ports of the host that they ask for (`hostPort`); `None`: they get none.
    pub host_port_ip: Option<IpAddr>,
    /// Where anybody may read the node's metrics by plain HTTP; `None`: nowhere, but through the API server.
    pub metrics_address: Option<SocketAddr>,
    /// Where programs of this machine find a proxy to the cluster's names and addresses; a loopback address. `None`: nowhere.
    pub proxy_address: Option<SocketAddr>,
    /// How little memory and disk may be left before pods have to leave.
    pub eviction: Thresholds,
    /// What it knows of registries outside of the cluster, and when images are removed.
    pub registries: Registries,
    /// Where programs are compiled.
    pub compile: Compile,
    /// What they are compiled to.
    pub code: Code,
    /// What the node's programs may import beside what every node offers.
    pub interfaces: Vec<HostInterface>,
    /// Labels of the node's object, by which pods choose their node.
    pub labels: BTreeMap<String, String>,
    /// Who is told of requests.
    pub spans: Tracer,
}

/// Who compiles the programs that a node runs.
#[derive(Clone, Debug)]
pub enum Compile {
    /// The node itself.
    Here(Compiler),
    /// Its control nodes. Where those make no code for this node's processor, its programs run under Pulley.
    ControlNode,
}

impl Default for Compile {
    fn default() -> Self {
        match Compiler::default() {
            Compiler::Nowhere => Self::ControlNode,
            compiler => Self::Here(compiler),
        }
    }
}

impl Config {
    /// Joins the cluster of a control node, `https://host:port`, and gives the configuration of a node there, as
    /// [`new`](Self::new) does. The first start needs a token, as `dhow token create --agent` prints it; later ones take up the
    /// identity that lies in `data_dir`. The first start waits until the machine has a network route to the control node.
    pub async fn join(
        server: &str,
        token: Option<&str>,
        name: &str,
        data_dir: impl Into<PathBuf>,
    ) -> Result<Self, JoinError> {
        let data_dir = data_dir.into();
        let joined = join(server, token, name, &data_dir).await?;
        let address = address_of_node(server, &data_dir).await;
        Ok(Self::new(name, joined, data_dir, address))
    }

    /// A node of the cluster that it joined: nothing is allowed that is not needed, no NodePorts are opened. The control
    /// node listens for QUIC at the port of its API.
    pub fn new(name: &str, joined: JoinedIdentity, data_dir: impl Into<PathBuf>, node_ip: IpAddr) -> Self {
        let JoinedIdentity { server, ca_pem, identity } = joined;
        Self {
            name: NodeName::new(name),
            control_quic: authority(&server),
            client: dhow_client::Config {
                server,
                others: Vec::new(),
                ca_pem: Some(ca_pem.clone()),
                identity: Some(identity.clone()),
                token: None,
                namespace: "default".to_owned(),
            },
            identity,
            ca_pem,
            data_dir: data_dir.into(),
            allow_file_images: false,
            file_image_dirs: Vec::new(),
            allow_host_paths: Vec::new(),
            node_ip,
            node_port_ip: None,
            ingress_ports: BTreeMap::new(),
            ingress: dhow_ingress::Settings::default(),
            host_port_ip: None,
            metrics_address: None,
            proxy_address: None,
            eviction: Thresholds::default(),
            registries: Registries::default(),
            compile: Compile::default(),
            code: Code::default(),
            interfaces: Vec::new(),
            labels: BTreeMap::new(),
            spans: Tracer::default(),
        }
    }
}

/// The address by which a machine reaches a server, and so the one by which the others of its cluster reach the machine: that
/// of the route there. It is a loopback address only if the server's is one. Nothing is sent. Waits until there is a route: a
/// device may start before its network does.
pub async fn address_towards(server: &str) -> IpAddr {
    let mut told = false;
    loop {
        if let Some(ip) = address_to_server(server).await {
            return ip;
        }
        if !std::mem::replace(&mut told, true) {
            tracing::warn!(server, "waiting for a network route to the control plane");
        }
        tokio::time::sleep(ROUTE_RETRY).await;
    }
}

/// Returns the local address of the route to a server, if its name resolves and there is a route.
pub(crate) async fn address_to_server(server: &str) -> Option<IpAddr> {
    let mut addresses = addresses_of(server).await;
    // Pods have addresses of IPv4.
    addresses.cold_sort_by_key(SocketAddr::is_ipv6);
    addresses.into_iter().find_map(|to| address_of_route(to).ok())
}

/// Like [`address_towards`], but a node that was started before needs no route to the server: it takes its last address,
/// or the one that replaced it. A device that starts without a network runs its Pods, and is reached when it gets one.
pub async fn address_of_node(server: &str, data_dir: &Path) -> IpAddr {
    let before = saved_address(data_dir);
    let found = match before {
        Some(before) => tokio::time::timeout(ROUTE_MAX, next_address(server, before)).await.unwrap_or(before),
        None => address_towards(server).await,
    };
    if before != Some(found) {
        save_address(data_dir, found);
    }
    found
}

pub(crate) fn save_address(data_dir: &Path, ip: IpAddr) {
    if let Err(error) = dhow_files::write(&data_dir.join(ADDRESS_FILE), format!("{ip}\n").as_bytes(), Access::Public) {
        tracing::debug!(%error, "saving the node's address failed");
    }
}

/// Returns the node's address at its last start.
pub(crate) fn saved_address(data_dir: &Path) -> Option<IpAddr> {
    std::fs::read_to_string(data_dir.join(ADDRESS_FILE)).ok()?.trim().parse().ok()
}

/// The address of a node that is to listen on all of them: the one by which the machine reaches others, if it does.
pub(crate) fn own_address(ip: IpAddr) -> IpAddr {
    if !ip.is_unspecified() {
        return ip;
    }
    // An address of no machine: the system only says by which way it would go there.
    address_of_route(SocketAddr::from(([192, 0, 2, 1], 9))).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// The addresses of a machine that is known by one: of IPv6 there is the loopback beside the loopback, all beside all, or else the one by
/// which it reaches the world.
pub(crate) fn both_addresses(first: IpAddr) -> IpPair {
    let second: Option<IpAddr> = match first {
        IpAddr::V4(ip) if ip == Ipv4Addr::LOCALHOST => Some(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V4(ip) if ip.is_unspecified() => Some(Ipv6Addr::UNSPECIFIED.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => Some(Ipv4Addr::UNSPECIFIED.into()),
        IpAddr::V4(ip) if !ip.is_loopback() => address_of_route((WORLD, 9).into()).ok(),
        _ => None,
    };
    // A machine may have no IPv6.
    IpPair { first, second: second.filter(|ip| UdpSocket::bind((*ip, 0)).is_ok()) }
}

pub(crate) fn address_of_route(to: SocketAddr) -> io::Result<IpAddr> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // This asks the system for a route and keeps it; a datagram would be sent later.
    socket.connect(to)?;
    Ok(socket.local_addr()?.ip())
}

/// The addresses of a server's `host:port`; a name is looked up, for a while.
pub(crate) async fn addresses_of(server: &str) -> Vec<SocketAddr> {
    let authority = authority(server);
    match tokio::time::timeout(LOOKUP_MAX, tokio::net::lookup_host(&authority)).await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(err)) => {
            tracing::warn!(authority, %err, "cannot resolve the API server's address");
            Vec::new()
        }
        Err(_) => {
            tracing::warn!(authority, "resolving the API server's address timed out");
            Vec::new()
        }
    }
}

/// Reads a label for a node, `KEY=VALUE`.
pub fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("a label must have the form KEY=VALUE")?;
    match validate::qualified_name(key).into_iter().chain(validate::label_value(value)).next() {
        Some(fault) => Err(fault),
        None => Ok((key.to_owned(), value.to_owned())),
    }
}

/// `host:port` of `https://host:port/`; 443 where no port is named.
fn authority(server: &str) -> String {
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or_default();
    let after_host = authority.rfind(']').map_or(0, |bracket| bracket + 1);
    if authority[after_host..].contains(':') { authority.to_owned() } else { format!("{authority}:443") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authority_of_a_server_has_a_port() {
        for (server, expected) in [
            ("https://127.0.0.1:6443", "127.0.0.1:6443"),
            ("https://dhow.example/", "dhow.example:443"),
            ("https://[::1]", "[::1]:443"),
            ("https://[::1]:6443/x", "[::1]:6443"),
        ] {
            assert_eq!(authority(server), expected);
        }
    }

    #[test]
    fn a_label_is_a_key_and_a_value() {
        let read = |text| parse_label(text).ok();
        assert_eq!(read("dhow.dev/node-group=small"), Some(("dhow.dev/node-group".into(), "small".into())));
        assert_eq!(read("spare="), Some(("spare".into(), String::new())));
        for wrong in ["small", "=small", "a b=c", "a=b c"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_node_has_the_address_of_its_route_to_the_server() {
        assert!(address_towards("https://127.0.0.1:6443").await.is_loopback());
        assert_eq!(own_address([192, 0, 2, 7].into()), IpAddr::from([192, 0, 2, 7]));
        assert!(!own_address(Ipv4Addr::UNSPECIFIED.into()).is_unspecified());
        let both = |first: [u8; 4]| both_addresses(first.into()).second;
        assert!(both([127, 0, 0, 1]).is_none_or(|ip| ip == Ipv6Addr::LOCALHOST));
        assert!(both([0; 4]).is_none_or(|ip| ip == Ipv6Addr::UNSPECIFIED));
        assert_eq!(both([127, 0, 0, 2]), None);
        // A network that is for documents: there may be no route to it, but never one by the loopback interface.
        if let Ok(ip) = address_of_route("192.0.2.1:6443".parse().unwrap()) {
            assert!(!ip.is_loopback() && !ip.is_unspecified(), "{ip}");
        }
    }

    #[tokio::test]
    async fn a_server_that_is_named_by_its_address_needs_no_look_up() {
        for (server, expected) in [
            ("https://127.0.0.1:6443", "127.0.0.1:6443"),
            ("http://[::1]:80/x", "[::1]:80"),
            ("https://192.0.2.1", "192.0.2.1:443"),
        ] {
            assert_eq!(addresses_of(server).await, [expected.parse().unwrap()]);
        }
    }
}
