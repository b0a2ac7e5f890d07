//! Warns when a start gives up an address at which agents may look for this control node.

use crate::membership::member::{self, Member};
use crate::pki;
use dhow_api::meta;
use dhow_pki::San;
use dhow_state::State;
use std::net::{IpAddr, SocketAddr};
use tracing::warn;

const ADVICE: &str = "keep `bind` and `tls-san` in the configuration file, or change the agents' `server`";

/// Compares `own` with its record from the previous start. `served` has the names of its certificate.
pub(super) fn warn_if_any(state: &State, own: &Member, bound: SocketAddr, served: &[San]) {
    let recorded = member::all(state).into_iter().find(|member| member.id == own.id);
    let dropped = recorded.map(|recorded| dropped(&recorded, bound, served)).unwrap_or_default();
    // The record is updated at once, so this is what a second start finds. A further name suggests a proxy in front.
    let is_local_only = bound.ip().is_loopback() && own.names.is_empty();
    if dropped.is_empty() && !is_local_only {
        return;
    }
    let mut agents = state.list("nodes", None).map(|node| node.tree()).filter(|node| !is_built_in(meta::name(node)));
    if !dropped.is_empty() && agents.next().is_some() {
        warn!("this start drops {}: agents that use it cannot connect; {ADVICE}", dropped.join(" and "));
    } else if let Some(node) = agents.find(is_remote) {
        warn!("this control node listens only on {bound}: node `{}` cannot connect; {ADVICE}", meta::name(&node));
    }
}

fn dropped(recorded: &Member, bound: SocketAddr, served: &[San]) -> Vec<String> {
    let old = recorded.address;
    let is_kept = old == bound
        || (old.port() == bound.port() && bound.ip().is_unspecified() && served.contains(&San::Ip(old.ip())));
    let names = recorded.names.iter().filter(|name| pki::read_san(name).is_ok_and(|san| !served.contains(&san)));
    let address = (!is_kept).then(|| format!("the address {old}"));
    address.into_iter().chain(names.map(|name| format!("the name `{name}`"))).collect()
}

/// The nodes of `dhow up` follow their control node to any address.
fn is_built_in(node: &str) -> bool {
    node.strip_prefix("dhow-").is_some_and(|number| number.parse::<u8>().is_ok())
}

fn is_remote(node: &dhow_api::Tree) -> bool {
    let mut addresses =
        meta::list(node, "status.addresses").iter().filter_map(|it| it["address"].as_str()?.parse().ok());
    addresses.next().is_some_and(|ip: IpAddr| dhow_outbound::udp_socket(ip).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_dropped_unless_they_are_still_served() {
        let names = vec!["Dhow.Example".to_owned()];
        let recorded = Member { names, ..Member::new(1, "a", "192.0.2.1:6443".parse().unwrap()) };
        let address = "the address 192.0.2.1:6443";
        let name = "the name `Dhow.Example`";
        for (bound, served, expected) in [
            ("192.0.2.1:6443", "192.0.2.1 dhow.example", &[][..]),
            ("0.0.0.0:6443", "192.0.2.1 dhow.example", &[]),
            ("0.0.0.0:6443", "192.0.2.2 dhow.example", &[address]),
            ("192.0.2.1:7443", "192.0.2.1 dhow.example", &[address]),
            ("192.0.2.1:6443", "192.0.2.1", &[name]),
            ("127.0.0.1:6443", "127.0.0.1", &[address, name]),
        ] {
            let served: Vec<_> = served.split(' ').map(|name| pki::read_san(name).unwrap()).collect();
            assert_eq!(dropped(&recorded, bound.parse().unwrap(), &served), expected, "{bound}");
        }
    }
}
