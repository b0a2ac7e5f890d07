//! Finds the ports on which a Pod listens, for its agent and for messages about a refused connection.

use std::net::SocketAddr;

use dhow_mesh::Proto;
use dhow_switch::PodNet;

/// Ports that a message names. An ellipsis stands for the rest.
const SHOWN_MAX: usize = 8;

/// Returns the TCP ports that clients can reach.
pub(crate) fn open_ports(net: &PodNet) -> Vec<u16> {
    let open = net.listeners().into_iter().filter(|(proto, addr)| *proto == Proto::Tcp && !addr.ip().is_loopback());
    open.map(|(_, addr)| addr.port()).collect()
}

/// Returns the clause to append, which is empty if no TCP listener explains the refusal on this port.
pub(crate) fn elsewhere(listeners: &[(Proto, SocketAddr)], refused: u16) -> String {
    let name = |addr: &SocketAddr| match addr.ip().is_loopback() {
        true => format!("{} (loopback only)", addr.port()),
        false => addr.port().to_string(),
    };
    let mut ports: Vec<_> = listeners.iter().filter(|it| it.0 == Proto::Tcp).map(|it| name(&it.1)).collect();
    ports.dedup();
    if ports.is_empty() || ports.contains(&refused.to_string()) {
        return String::new();
    }
    if ports.len() > SHOWN_MAX {
        ports.truncate(SHOWN_MAX);
        ports.push("…".to_owned());
    }
    format!("; the Pod listens on {} {}", if ports.len() == 1 { "port" } else { "ports" }, ports.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_tcp_ports_are_named() {
        let many: String = (1..20).map(|port| format!("[::]:{port} ")).collect();
        for (addresses, expected) in [
            ("", ""),
            ("[::]:80 [::]:81", ""),
            ("0.0.0.0:4222", "port 4222"),
            ("127.0.0.1:80 [::1]:80 [::]:81", "ports 80 (loopback only), 81"),
            (&many, "ports 1, 2, 3, 4, 5, 6, 7, 8, …"),
        ] {
            let tcp = addresses.split_whitespace().map(|addr| (Proto::Tcp, addr.parse().unwrap()));
            let listeners: Vec<_> = tcp.chain([(Proto::Udp, "[::]:53".parse().unwrap())]).collect();
            assert_eq!(elsewhere(&listeners, 80).trim_start_matches("; the Pod listens on "), expected);
        }
    }
}
