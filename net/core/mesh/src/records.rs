//! DNS records of the cluster domain, following Kubernetes' DNS specification.

use crate::names::{Answer, host_address};
use crate::tables::Tables;
use crate::update::SliceEndpoint;
use dhow_net_types::{Proto, ServiceId};
use dhow_types::ColdSort as _;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The version of the specification, published as `dns-version`.
const SCHEMA_VERSION: &str = "1.1.0";

/// What a question asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordKind {
    /// Addresses of either family.
    Address,
    /// Where the ports of a service are (`SRV`).
    Service,
    /// The name that belongs to an address (`PTR`).
    Pointer,
    /// The name server of the zone (`NS`).
    NameServer,
    /// Text (`TXT`).
    Text,
    /// Anything else, of which the cluster has none.
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// `A` or `AAAA`.
    Address(IpAddr),
    /// `CNAME`.
    Alias(String),
    /// `SRV`.
    Service {
        port: u16,
        /// The host that it is on.
        target: String,
    },
    /// `PTR`.
    Pointer(String),
    /// `NS`.
    NameServer(String),
    /// `TXT`.
    Text(&'static str),
}

/// The answer to a question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Records {
    /// These. None: the name exists, and has nothing of the kind.
    Found(Vec<Record>),
    /// There is no such name in the cluster.
    NotFound,
    /// The name belongs to somebody else.
    NotOurs,
}

impl Tables {
    /// The records of a full name.
    pub fn records(&self, name: &str, kind: RecordKind) -> Records {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        if let Some(ip) = reversed_ip(&name) {
            return self.pointers(ip, kind);
        }
        if let Some(ip) = host_address(&name) {
            return Records::Found((kind == RecordKind::Address).then_some(Record::Address(ip)).into_iter().collect());
        }
        let Some(rest) = self.inside(&name).filter(|_| !self.is_outer(&name)) else { return Records::NotOurs };
        let labels: Vec<&str> = rest.split('.').collect();
        match labels[..] {
            [""] if kind == RecordKind::NameServer => {
                return Records::Found(vec![Record::NameServer(format!("ns.dns.{}", self.config.domain))]);
            }
            ["dns-version"] if kind == RecordKind::Text => return Records::Found(vec![Record::Text(SCHEMA_VERSION)]),
            ["" | "svc" | "pod" | "dns" | "dns-version"] | ["kube-system", "svc"] => return Records::Found(Vec::new()),
            [namespace, "svc"] if self.has_services(namespace) => return Records::Found(Vec::new()),
            [port, proto, service, namespace, "svc"] => {
                let id = ServiceId::new(namespace, service);
                let port = port.strip_prefix('_').zip(proto_of(proto));
                let found = port.map(|port| self.ports(&id, Some(port))).unwrap_or_default();
                return match (found.is_empty(), kind) {
                    (true, _) => Records::NotFound,
                    (false, RecordKind::Service) => Records::Found(found),
                    (false, _) => Records::Found(Vec::new()),
                };
            }
            _ => {}
        }
        Records::Found(match (self.lookup(rest), kind, &labels[..]) {
            (None | Some(Answer::NotFound | Answer::NotOurs | Answer::Outer(_)), ..) => return Records::NotFound,
            // A headless Service without ready endpoints.
            (Some(Answer::Addresses(ips)), ..) if ips.is_empty() => return Records::NotFound,
            (Some(Answer::Alias(alias)), ..) => vec![Record::Alias(alias)],
            (Some(Answer::Addresses(ips)), RecordKind::Address, _) => ips.into_iter().map(Record::Address).collect(),
            (Some(_), RecordKind::Service, [service, namespace, "svc"]) => {
                self.ports(&ServiceId::new(namespace, service), None)
            }
            (Some(_), ..) => Vec::new(),
        })
    }

    /// The part of a name in front of the cluster's domain; `None` if it lies elsewhere.
    pub(crate) fn inside<'a>(&self, name: &'a str) -> Option<&'a str> {
        let rest = name.strip_suffix(self.config.domain.as_str())?;
        if rest.is_empty() { Some(rest) } else { rest.strip_suffix('.') }
    }

    /// The address of the DNS server that every node offers to its pods: the tenth of the services' range, as installers of
    /// Kubernetes choose it.
    pub fn dns_ip(&self) -> Option<IpAddr> {
        let range = self.config.service_cidrs.first()?;
        let ip = match range.first() {
            IpAddr::V4(first) => IpAddr::V4(first.to_bits().checked_add(10)?.into()),
            IpAddr::V6(first) => IpAddr::V6(first.to_bits().checked_add(10)?.into()),
        };
        range.contains(ip).then_some(ip)
    }

    /// The domain behind all names of the cluster.
    pub fn domain(&self) -> &str {
        &self.config.domain
    }

    /// The ports of a service, or the one of that name and protocol.
    fn ports(&self, id: &ServiceId, wanted: Option<(&str, Proto)>) -> Vec<Record> {
        let Some(service) = self.service(id) else { return Vec::new() };
        let is_wanted = |name: &str, proto: Proto| wanted.is_none_or(|wanted| wanted == (name, proto));
        let host = self.host(id);
        if !service.spec.addresses.is_empty() {
            let ports = service.spec.ports.iter().filter(|port| is_wanted(&port.name, port.proto));
            return ports.map(|port| Record::Service { port: port.port, target: host.clone() }).collect();
        }
        let mut found: Vec<(u16, String)> = Vec::new();
        for slice in self.slices_of(id) {
            for (_, _, port) in slice.ports.iter().filter(|(name, proto, _)| is_wanted(name, *proto)) {
                for endpoint in slice.endpoints.iter().filter(|endpoint| endpoint.ready) {
                    let targets = endpoint.addresses.iter().map(|ip| format!("{}.{host}", label(endpoint, *ip)));
                    found.extend(targets.map(|target| (*port, target)));
                }
            }
        }
        // One with a host name has it for the addresses of both families.
        let mut seen = BTreeSet::new();
        found.retain(|record| seen.insert(record.clone()));
        found.into_iter().map(|(port, target)| Record::Service { port, target }).collect()
    }

    fn pointers(&self, ip: IpAddr, kind: RecordKind) -> Records {
        if !self.is_inside(ip) {
            return Records::NotOurs;
        }
        let names: Vec<String> = match self.service_at(ip) {
            Some(id) => vec![self.host(id)],
            None => self.endpoint_names(ip),
        };
        match kind {
            _ if names.is_empty() => Records::NotFound,
            RecordKind::Pointer => Records::Found(names.into_iter().map(Record::Pointer).collect()),
            _ => Records::Found(Vec::new()),
        }
    }

    /// The names that a pod's address has as an endpoint. Looks through all slices: such questions are rare.
    fn endpoint_names(&self, ip: IpAddr) -> Vec<String> {
        let slices = self.all_slices();
        let at = slices.flat_map(|slice| slice.endpoints.iter().map(move |endpoint| (slice, endpoint)));
        let at = at.filter(|(_, endpoint)| endpoint.ready && endpoint.addresses.contains(&ip));
        let mut names: Vec<_> =
            at.map(|(slice, endpoint)| format!("{}.{}", label(endpoint, ip), self.host(&slice.service))).collect();
        names.cold_sort();
        names.dedup();
        names
    }

    fn host(&self, id: &ServiceId) -> String {
        format!("{}.{}.svc.{}", id.name, id.namespace, self.config.domain)
    }
}

/// What an endpoint is called below its service: its host name, or its address with dashes.
pub(crate) fn label(endpoint: &SliceEndpoint, ip: IpAddr) -> String {
    match &endpoint.hostname {
        Some(name) => name.to_string(),
        None => ip.to_string().replace(['.', ':'], "-"),
    }
}

fn proto_of(label: &str) -> Option<Proto> {
    match label {
        "_tcp" => Some(Proto::Tcp),
        "_udp" => Some(Proto::Udp),
        _ => None,
    }
}

/// The address that a name like `4.3.2.1.in-addr.arpa` stands for.
fn reversed_ip(name: &str) -> Option<IpAddr> {
    if let Some(rest) = name.strip_suffix(".in-addr.arpa") {
        let labels: Vec<&str> = rest.rsplit('.').collect();
        return labels.join(".").parse::<Ipv4Addr>().ok().map(IpAddr::V4);
    }
    let digits: Vec<&str> = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
    if digits.len() != 32 || digits.iter().any(|digit| digit.len() != 1) {
        return None;
    }
    u128::from_str_radix(&digits.concat(), 16).ok().map(|bits| IpAddr::V6(Ipv6Addr::from_bits(bits)))
}
