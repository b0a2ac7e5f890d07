//! Parses cluster host names for `dhow connect`, and resolves them to Pods.

use serde_json::Value as Tree;
use std::net::IpAddr;

/// What the name of a host means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// A Service.
    Service {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
    /// An address of a pod or a Service.
    Address(IpAddr),
}

/// A port of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodPort {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// The number.
    pub port: u16,
}

impl Host {
    /// `web`, `web.shop`, `web.shop.svc`, `web.shop.svc.cluster.local`, `10.64.0.2`; `None` for a host outside.
    pub fn parse(text: &str, namespace: &str) -> Option<Host> {
        if let Ok(ip) = text.parse() {
            return Some(Host::Address(ip));
        }
        let text = text.trim_end_matches('.').to_ascii_lowercase();
        let short = text.strip_suffix(".cluster.local").unwrap_or(&text);
        let short = short.strip_suffix(".svc").unwrap_or(short);
        let mut labels = short.split('.');
        let name = labels.next().filter(|name| !name.is_empty())?;
        let given = labels.next();
        let namespace = given.unwrap_or(namespace);
        let is_whole = labels.next().is_none() && !namespace.is_empty();
        is_whole.then(|| Host::Service { namespace: namespace.to_owned(), name: name.to_owned() })
    }
}

/// The ready pods behind a port of a Service, by its EndpointSlices.
pub fn endpoints(service: &Tree, slices: &[Tree], port: u16) -> Vec<PodPort> {
    let ports = service["spec"]["ports"].as_array();
    let name = ports.into_iter().flatten().find(|one| one["port"] == port).map(|one| text(&one["name"]));
    // Clients of a Service without an address use the pods' own ports.
    let is_headless = service["spec"]["clusterIP"] == "None";
    let mut found = Vec::new();
    for slice in slices {
        let ports = slice["ports"].as_array().into_iter().flatten();
        let mut meant = ports.filter(|one| one["protocol"] != "UDP").filter(|one| match &name {
            Some(name) => text(&one["name"]) == *name,
            None => is_headless && one["port"] == port,
        });
        let Some(port) = meant.find_map(|one| u16::try_from(one["port"].as_u64()?).ok()) else { continue };
        for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
            let target = &endpoint["targetRef"];
            if endpoint["conditions"]["ready"] != false && target["kind"] == "Pod" {
                found.push(PodPort { namespace: text(&target["namespace"]), pod: text(&target["name"]), port });
            }
        }
    }
    found
}

fn text(tree: &Tree) -> String {
    tree.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_mean_services_and_addresses() {
        let service = |namespace: &str, name: &str| {
            Some(Host::Service { namespace: namespace.to_owned(), name: name.to_owned() })
        };
        for (text, expected) in [
            ("web", service("shop", "web")),
            ("Web.", service("shop", "web")),
            ("web.other", service("other", "web")),
            ("web.other.svc", service("other", "web")),
            ("web.other.svc.cluster.local", service("other", "web")),
            ("10.64.0.2", Some(Host::Address([10, 64, 0, 2].into()))),
            ("www.example.org", None),
            ("", None),
            (".", None),
            ("web..svc", None),
        ] {
            assert_eq!(Host::parse(text, "shop"), expected, "{text}");
        }
    }

    #[test]
    fn a_port_of_a_service_leads_to_its_ready_pods() {
        let pod = |name: &str, ready: bool| json!({"conditions": {"ready": ready}, "targetRef": {"kind": "Pod", "namespace": "shop", "name": name}});
        let slice = json!({"ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
            "endpoints": [pod("a", true), pod("b", false), {"addresses": ["192.0.2.1"]}]});
        let service = |ip: &str| json!({"spec": {"clusterIP": ip, "ports": [{"name": "http", "port": 80}]}});
        for (ip, port, expected) in [("10.43.0.7", 80, 1), ("10.43.0.7", 8080, 0), ("None", 8080, 1), ("None", 81, 0)] {
            let found = endpoints(&service(ip), std::slice::from_ref(&slice), port);
            assert_eq!(found.len(), expected, "{ip}:{port}");
            assert!(found.iter().all(|one| (one.pod.as_str(), one.port) == ("a", 8080)));
        }
    }
}
