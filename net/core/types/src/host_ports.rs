//! The externally reachable ports of a node, as recorded in its annotations.

use crate::{Frontend, Proto};
use std::collections::BTreeMap;
use std::fmt;

/// The annotation of a node with the ports of Ingresses. A node that lets nobody in has none.
pub const INGRESS_PORTS: &str = "dhow.dev/ingress-ports";
/// The annotation of a node with the ports of Services of type LoadBalancer.
pub const SERVICE_PORTS: &str = "dhow.dev/service-ports";

/// Ports by the numbers that objects ask for: `80=8080,443=8443,53/UDP=53,192.0.2.1:80=80`. The number 0 says that the
/// node has none for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPorts(pub BTreeMap<Frontend, u16>);

impl HostPorts {
    /// From the annotation; what is malformed is left out.
    pub fn parse(text: &str) -> Self {
        let port = |entry: &str| {
            let (wanted, real) = entry.split_once('=')?;
            Some((wanted.parse().ok()?, real.parse().ok()?))
        };
        Self(text.split(',').filter_map(port).collect())
    }

    /// The real number of a port on the node's addresses; `None` if the node says nothing of it, 0 if it has none.
    pub fn get(&self, number: u16, proto: Proto) -> Option<u16> {
        self.0.get(&Frontend { address: None, port: number, proto }).copied()
    }

    /// Only the entries for ports 80 and 443.
    pub fn web(mut self) -> Self {
        self.0.retain(|wanted, _| wanted.is_web());
        self
    }

    /// Whether the node serves port 80 or 443 on the port of this frontend.
    pub fn is_web(&self, at: Frontend) -> bool {
        at.proto == Proto::Tcp && [80, 443].into_iter().any(|web| self.get(web, at.proto) == Some(at.port))
    }
}

impl fmt::Display for HostPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (wanted, real)) in self.0.iter().enumerate() {
            write!(f, "{}{wanted}={real}", if at == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_they_are_written() {
        for text in ["", "80=8080,443=0,53/UDP=53", "192.0.2.1:80=80,[2001:db8::1]:53/UDP=53"] {
            assert_eq!(HostPorts::parse(text).to_string().len(), text.len());
        }
        let ports = HostPorts::parse("80=8080,x=1,70000=1,53/UDP=53,9/SCTP=9");
        assert_eq!((ports.get(80, Proto::Tcp), ports.get(53, Proto::Udp), ports.0.len()), (Some(8080), Some(53), 2));
    }
}
