//! Connects to the target of a probe or hook: its Pod, or another host.

use std::net::SocketAddr;
use std::time::Duration;

use dhow_agent::k8s::{Container, IntOrString, Pod};
use dhow_outbound::Resolver;
use dhow_switch::{NetError, Stream, Switch};
use dhow_types::Uid;

use crate::sandbox::listeners;

/// The network for a Pod's probes and hooks. Lookups count toward the share of the Pod's namespace.
#[derive(Clone, Copy)]
pub(crate) struct Network<'a> {
    switch: &'a Switch,
    namespace: &'a str,
    uid: &'a str,
}

impl<'a> Network<'a> {
    pub(crate) fn of(switch: &'a Switch, pod: &'a Pod) -> Self {
        let text = |value: &'a Option<String>| value.as_deref().unwrap_or_default();
        Self { switch, namespace: text(&pod.metadata.namespace), uid: text(&pod.metadata.uid) }
    }

    /// Names the ports on which the Pod listens, if the refused address is its own.
    fn other_ports(self, refused: SocketAddr) -> String {
        let net = self.switch.pod(&Uid::new(self.uid)).filter(|net| net.identity().ips.has(refused.ip()));
        net.map(|net| listeners::elsewhere(&net.listeners(), refused.port())).unwrap_or_default()
    }
}

/// The number of a port, which may be named after one of the container's.
pub(super) fn port_number(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => *number,
        IntOrString::String(name) => {
            let named = container.ports.iter().flatten().find(|p| p.name.as_deref() == Some(name.as_str()));
            match named {
                Some(port) => port.container_port,
                None => name.parse().map_err(|_| format!("couldn't find port: {name}"))?,
            }
        }
    };
    u16::try_from(number).ok().filter(|n| *n != 0).ok_or_else(|| "invalid port number".to_owned())
}

/// Connects to an IP address, or to the first address of a name that answers.
pub(super) async fn connect(network: Network<'_>, host: &str, port: u16, timeout: Duration) -> Result<Stream, String> {
    let connected = async {
        let found = Resolver::system().on_behalf_of(&network.namespace.into()).addresses(host).await;
        let addresses = found.map_err(|err| format!("dial tcp: lookup {host}: {err}"))?;
        let mut failure = format!("dial tcp: lookup {host}: no such host");
        for to in addresses.into_iter().map(|ip| SocketAddr::new(ip, port)) {
            let why = match network.switch.dial(to).await {
                Ok(stream) => return Ok(stream),
                Err(NetError::Refused) => format!("connect: connection refused{}", network.other_ports(to)),
                Err(NetError::HostUnreachable) => "connect: no route to host".to_owned(),
                Err(err) => err.to_string(),
            };
            failure = format!("dial tcp {to}: {why}");
        }
        Err(failure)
    };
    let late = || Err(format!("dial tcp {host}:{port}: i/o timeout"));
    tokio::time::timeout(timeout, connected).await.unwrap_or_else(|_| late())
}
