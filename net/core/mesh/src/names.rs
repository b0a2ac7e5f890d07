//! Resolves cluster names for Pods: Services, headless endpoints and Pod address names.
//!
//! The search order follows a Pod's `resolv.conf` in Kubernetes: `<ns>.svc.<domain>`, `svc.<domain>`, `<domain>`, then
//! the name as given.

use crate::tables::Tables;
use dhow_net_types::ServiceId;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The answer to a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// These addresses. Empty: the name is known, but nobody stands behind it at the moment.
    Addresses(Vec<IpAddr>),
    /// Ask for this name instead (`ExternalName`).
    Alias(String),
    /// A name of the cluster that does not exist.
    NotFound,
    /// Not a name of the cluster: the host's resolver may know it, a single word only in the host's search domains.
    NotOurs,
    /// A Service of the outer cluster: ask the host's resolver for this absolute name.
    Outer(String),
}

/// The name by which Pods reach the opened ports of their node's loopback.
pub const HOST_NAME: &str = "host.dhow.internal";
/// Its address. No connection or datagram is ever sent there.
pub const HOST_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 68, 1));

/// Resolves [`HOST_NAME`], and its aliases `N.host.dhow.internal`, whose ports can be translated.
pub(crate) fn host_address(name: &str) -> Option<IpAddr> {
    match name.strip_suffix(HOST_NAME)? {
        "" => Some(HOST_IP),
        prefix => Some([169, 254, 68, prefix.strip_suffix('.')?.parse().ok()?].into()),
    }
}

/// Returns the number of the alias of [`HOST_NAME`] with this address; 1 for the name itself.
pub fn host_alias(ip: IpAddr) -> Option<u8> {
    let IpAddr::V4(ip) = ip else { return None };
    if let [169, 254, 68, number] = ip.octets() { Some(number) } else { None }
}

/// A longer text is no name (RFC 1035).
const NAME_LEN_MAX: usize = 253;

impl Tables {
    /// What `name` means to a pod in `namespace`.
    pub fn resolve(&self, name: &str, namespace: &str) -> Answer {
        if let Ok(ip) = name.parse() {
            return Answer::Addresses(vec![ip]);
        }
        let name = name.to_ascii_lowercase();
        let (name, absolute) = match name.strip_suffix('.') {
            Some(name) => (name, true),
            None => (name.as_str(), false),
        };
        if name.is_empty() || name.len() > NAME_LEN_MAX {
            return Answer::NotFound;
        }
        if name == "localhost" || name.ends_with(".localhost") {
            return Answer::Addresses(vec![Ipv4Addr::LOCALHOST.into()]);
        }
        if let Some(ip) = host_address(name) {
            return Answer::Addresses(vec![ip]);
        }
        let outer = |full: &str| self.is_outer(full).then(|| Answer::Outer(format!("{full}.")));
        if let Some(answer) = outer(name) {
            return answer;
        }
        // Only a Pod's own namespace comes before the outer cluster, so no tenant can take a listed name from another.
        let search = |rest: &str| outer(&format!("{rest}.{}", self.config.domain)).or_else(|| self.lookup(rest));
        let inside = self.inside(name);
        let found = if absolute {
            inside.and_then(|rest| self.lookup(rest))
        } else {
            // Compose services can have `_` in their names. Their Services cannot, and have `-` instead.
            self.lookup(&format!("{}.{namespace}.svc", name.replace('_', "-")))
                .or_else(|| search(&format!("{name}.svc")))
                .or_else(|| search(name))
                .or_else(|| inside.and_then(|rest| self.lookup(rest)))
        };
        match found {
            Some(answer) => answer,
            None if inside.is_some() || (absolute && !name.contains('.')) => Answer::NotFound,
            None => Answer::NotOurs,
        }
    }

    /// Returns whether a full name, in lower case and without a final dot, belongs to a listed outer Service.
    pub fn is_outer(&self, name: &str) -> bool {
        self.outer.covers(name)
    }

    /// Returns the target of a Service of type `ExternalName`.
    pub fn external_name(&self, service: &ServiceId) -> Option<String> {
        self.service(service)?.spec.external_name.clone()
    }

    /// Looks a name without the cluster's domain up: `<svc>.<ns>.svc`, `<host>.<svc>.<ns>.svc`, `<1-2-3-4>.<ns>.pod`.
    pub(crate) fn lookup(&self, name: &str) -> Option<Answer> {
        let labels: Vec<&str> = name.split('.').collect();
        let dns_server = || self.dns_ip().map(|ip| Answer::Addresses(vec![ip]));
        match labels[..] {
            ["ns", "dns"] => dns_server(),
            // Configurations name the resolver by this Service, which the built-in server does not need.
            ["kube-dns", "kube-system", "svc"]
                if self.service(&ServiceId::new("kube-system", "kube-dns")).is_none() =>
            {
                dns_server()
            }
            [service, namespace, "svc"] => {
                let entry = self.service(&ServiceId::new(namespace, service))?;
                if let Some(alias) = &entry.spec.external_name {
                    return Some(Answer::Alias(alias.clone()));
                }
                if !entry.spec.addresses.is_empty() {
                    return Some(Answer::Addresses(entry.spec.addresses.to_vec()));
                }
                Some(Answer::Addresses(self.endpoint_ips(&entry.spec.id, None)))
            }
            [host, service, namespace, "svc"] => {
                let ips = self.endpoint_ips(&ServiceId::new(namespace, service), Some(host));
                (!ips.is_empty()).then_some(Answer::Addresses(ips))
            }
            [dashed, _, "pod"] => {
                let ip = dashed_ip(dashed)?;
                self.in_pod_range(ip).then(|| Answer::Addresses(vec![ip]))
            }
            _ => None,
        }
    }
}

fn dashed_ip(label: &str) -> Option<IpAddr> {
    let v4 = label.replace('-', ".").parse::<Ipv4Addr>().map(IpAddr::V4);
    v4.or_else(|_| label.replace('-', ":").parse::<Ipv6Addr>().map(IpAddr::V6)).ok()
}
