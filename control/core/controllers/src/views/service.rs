//! The view of a service.

use super::pod::Pod;
use dhow_api::{Tree, meta};
use dhow_net_types::claims::{Claim, service_claims};
use dhow_state::Object;
use std::sync::Arc;

/// The families of addresses, as the API names them.
pub(crate) const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];

/// The `targetPort` of a service's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Number(u16),
    Name(String),
}

/// A port of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServicePort {
    pub(crate) name: String,
    pub(crate) number: u16,
    pub(crate) protocol: String,
    pub(crate) app_protocol: Option<String>,
    pub(crate) target: Target,
}

/// A service.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub(crate) object: Arc<Object>,
    pub(crate) selector: Vec<(String, String)>,
    pub(crate) ports: Vec<ServicePort>,
    pub(crate) publish_not_ready: bool,
    /// The families that its endpoints have addresses of: one or two of `IPv4` and `IPv6`.
    pub(crate) families: Vec<&'static str>,
    pub(crate) headless: bool,
    pub(crate) external: bool,
    /// Whether it wants a load balancer.
    pub(crate) is_balanced: bool,
    pub(crate) claims: Vec<Claim>,
    pub(crate) traffic: Traffic,
}

/// The endpoints that clients are to prefer (`trafficDistribution`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    Any,
    SameZone,
    SameNode,
}

impl Service {
    /// Whether its endpoints are ours to keep.
    pub(crate) fn has_endpoints(&self) -> bool {
        !self.selector.is_empty() && !self.external
    }

    pub(crate) fn selects(&self, pod: &Pod) -> bool {
        self.selector.iter().all(|(key, value)| pod.label(key) == Some(value.as_str()))
    }
}

impl Service {
    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let port = |port: &Tree| {
            let number = |tree: &Tree| tree.as_u64().and_then(|n| u16::try_from(n).ok());
            let own = meta::at(port, "port").and_then(number).unwrap_or(0);
            let target = match meta::at(port, "targetPort") {
                Some(Tree::String(text)) => text.parse().map_or_else(|_| Target::Name(text.clone()), Target::Number),
                Some(value) => Target::Number(number(value).filter(|port| *port != 0).unwrap_or(own)),
                None => Target::Number(own),
            };
            ServicePort {
                name: meta::text(port, "name").to_owned(),
                number: own,
                protocol: meta::at(port, "protocol").and_then(Tree::as_str).unwrap_or("TCP").to_owned(),
                app_protocol: meta::at(port, "appProtocol").and_then(Tree::as_str).map(str::to_owned),
                target,
            }
        };
        let texts = |path| meta::strings(&tree, path);
        // Older releases stored other families than those of the addresses.
        let ips = texts("spec.clusterIPs").filter(|ip| *ip != "None");
        let mut families: Vec<_> = ips.map(|ip| FAMILIES[usize::from(ip.contains(':'))]).collect();
        if families.is_empty() {
            let named = texts("spec.ipFamilies").filter_map(|name| FAMILIES.into_iter().find(|family| *family == name));
            families.extend(named);
        }
        Service {
            object: Arc::clone(object),
            families: if families.is_empty() { vec![FAMILIES[0]] } else { families },
            selector: meta::texts(&tree, "spec.selector").map(|(key, value)| (key.into(), value.into())).collect(),
            ports: meta::list(&tree, "spec.ports").iter().map(port).collect(),
            publish_not_ready: meta::truth(&tree, "spec.publishNotReadyAddresses"),
            headless: meta::text(&tree, "spec.clusterIP") == "None",
            external: meta::text(&tree, "spec.type") == "ExternalName",
            is_balanced: meta::text(&tree, "spec.type") == "LoadBalancer",
            claims: service_claims(&tree),
            traffic: match meta::text(&tree, "spec.trafficDistribution") {
                "PreferClose" | "PreferSameZone" => Traffic::SameZone,
                "PreferSameNode" => Traffic::SameNode,
                _ => Traffic::Any,
            },
        }
    }
}
