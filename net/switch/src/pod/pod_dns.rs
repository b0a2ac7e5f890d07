//! A Pod's name resolution settings: `dnsPolicy` and `dnsConfig`.

use crate::switch::Switch;
use dhow_outbound::{Resolver, Settings};
use std::net::{IpAddr, SocketAddr};

/// What a pod's spec says about names. The default is that of Kubernetes: the cluster's names first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodDns {
    /// `dnsPolicy`.
    pub policy: DnsPolicy,
    /// `dnsConfig.nameservers`.
    pub servers: Vec<IpAddr>,
    /// `dnsConfig.searches`.
    pub searches: Vec<String>,
    /// `dnsConfig.options`, as they are written in `resolv.conf`: `ndots:2`, `rotate`.
    pub options: Vec<String>,
}

/// Whose names a pod knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DnsPolicy {
    /// Those of the cluster, then those of the machine (`ClusterFirst`).
    #[default]
    Cluster,
    /// Those of the machine (`Default`).
    Machine,
    /// Those of the servers in `dnsConfig` (`None`).
    Own,
}

/// Where a name is looked up that is not found in the tables.
pub(crate) struct Question {
    pub(crate) resolver: Resolver,
    /// Tried in this order.
    pub(crate) names: Vec<String>,
    /// Whether a single word may be asked for as it is.
    pub(crate) is_machine: bool,
    /// Whether the servers are the node's. The answers of servers that a Pod chose open no address.
    pub(crate) is_trusted: bool,
}

impl PodDns {
    /// Whether names of the cluster are known: its DNS server is among those that are asked.
    pub(crate) fn knows_cluster(&self, switch: &Switch) -> bool {
        match self.policy {
            DnsPolicy::Cluster => true,
            DnsPolicy::Machine => false,
            DnsPolicy::Own => switch.dns_ip().is_some_and(|ip| self.servers.contains(&ip)),
        }
    }

    /// The names to try for one that a program asks for.
    pub(crate) fn names(&self, name: &str) -> Vec<String> {
        let full = |domain: &String| format!("{name}.{}.", domain.trim_end_matches('.'));
        let more = self.searches.iter().filter(|_| !name.ends_with('.')).map(full);
        [name.to_owned()].into_iter().chain(more).collect()
    }

    /// How a name is looked up where the cluster's names do not count.
    pub(crate) fn question(&self, switch: &Switch, name: &str) -> Question {
        let resolver = match self.policy {
            DnsPolicy::Own => {
                let settings = Settings::parse(&self.lines(&[], &[], &[]), "");
                switch.resolver().with_settings(Settings { servers: self.reachable(switch), ..settings })
            }
            _ => switch.resolver().clone(),
        };
        let names = if self.policy == DnsPolicy::Own { vec![name.to_owned()] } else { self.names(name) };
        Question { resolver, names, is_machine: true, is_trusted: self.policy != DnsPolicy::Own }
    }

    /// The spec's servers, without those that the pod itself may not reach: the node asks in its place.
    fn reachable(&self, switch: &Switch) -> Vec<SocketAddr> {
        let servers = self.servers.iter().map(|ip| SocketAddr::new(*ip, crate::dns::PORT));
        servers.filter(|server| switch.check_egress(*server).is_ok()).collect()
    }

    /// The content of `/etc/resolv.conf`.
    pub(crate) fn resolv_conf(&self, switch: &Switch, namespace: &str) -> String {
        let server = switch.dns_ip();
        let machine = switch.resolver().search_domains();
        let server: Vec<IpAddr> = server.into_iter().collect();
        match self.policy {
            DnsPolicy::Cluster => {
                let domain = switch.domain();
                let own = [format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain];
                self.lines(&server, &[&own[..], &machine].concat(), &["ndots:5"])
            }
            // The machine's own servers may lie on its loopback, where no pod gets: the cluster's server asks them.
            DnsPolicy::Machine => self.lines(&server, &machine, &[]),
            DnsPolicy::Own => self.lines(&[], &[], &[]),
        }
    }

    /// What a policy gives, and behind it what the spec adds. Of two equal options the one of the spec counts.
    fn lines(&self, servers: &[IpAddr], searches: &[String], options: &[&str]) -> String {
        let mut text = String::new();
        let mut domains: Vec<&str> = Vec::new();
        for domain in searches.iter().chain(&self.searches) {
            if !domains.contains(&domain.as_str()) {
                domains.push(domain);
            }
        }
        if !domains.is_empty() {
            text.push_str(&format!("search {}\n", domains.join(" ")));
        }
        for server in servers.iter().chain(&self.servers) {
            text.push_str(&format!("nameserver {server}\n"));
        }
        let name = |option: &str| option.split(':').next().unwrap_or_default().to_owned();
        let is_replaced = |option: &&str| self.options.iter().any(|own| name(own) == name(option));
        let options = options.iter().copied().filter(|option| !is_replaced(option));
        let options: Vec<&str> = options.chain(self.options.iter().map(String::as_str)).collect();
        if !options.is_empty() {
            text.push_str(&format!("options {}\n", options.join(" ")));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::switch::Config;
    use dhow_types::NodeName;

    #[tokio::test]
    async fn the_node_asks_no_server_that_the_pod_may_not_reach() {
        let switch = Switch::new(Config::new(NodeName::new("n1"), [192, 0, 2, 1].into()));
        let servers = ["127.0.0.1", "169.254.169.254", "192.0.2.53"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let dns = PodDns { servers: servers.to_vec(), ..PodDns::default() };
        assert_eq!(dns.reachable(&switch), [SocketAddr::new(servers[2], crate::dns::PORT)]);
    }
}
