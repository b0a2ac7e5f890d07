//! The index of the claims that stored objects make to ports of the nodes.

use super::Index;
use dhow_api::meta;
use dhow_net_types::claims::{Claim, Claims, Holder, HolderKind, Usage, service_claims};
use dhow_net_types::{HostPorts, INGRESS_PORTS};
use dhow_routes::Kind;
use dhow_routes::gateway::Gateways;
use dhow_state::{Key, Object};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The kinds that decide which listeners are served.
const OF_LISTENERS: [Kind; 4] = [Kind::GatewayClass, Kind::Gateway, Kind::ListenerSet, Kind::Namespace];

/// The table of claims, and what admission needs beside it.
#[derive(Default)]
pub struct PortIndex {
    pub(crate) table: Claims,
    pub(crate) gateways: Gateways,
    /// The Services that have addresses in their status.
    pub(crate) balancers: BTreeMap<Key, Arc<Object>>,
    /// The Services with an address from a pool.
    pub(crate) pooled: BTreeSet<Key>,
    addresses: BTreeMap<Arc<str>, Vec<IpAddr>>,
    /// The ports of the proxy, by address and node.
    proxies: BTreeMap<(IpAddr, Arc<str>), HostPorts>,
    /// The claims that are missing from the table until the next update.
    hidden: Vec<Claim>,
    has_stale_listeners: bool,
}

impl PortIndex {
    /// Leaves the stored claims of the object that is being written out of the table.
    pub(crate) fn hide(&mut self, holder: &Holder) {
        self.hidden.extend(self.table.of(holder).cloned());
        self.table.remove(holder);
    }

    /// The ports of the proxy at an address, if that is a node's.
    pub(crate) fn proxy_ports(&self, ip: IpAddr) -> Option<HostPorts> {
        let nodes = self.proxies.range((ip, Arc::<str>::default())..).take_while(|((at, _), _)| *at == ip);
        nodes.map(|(_, ports)| ports.clone()).reduce(|mut all, ports| {
            all.0.extend(ports.0);
            all
        })
    }

    fn put_service(&mut self, key: &Key, service: Option<&Arc<Object>>) {
        let namespace = key.namespace.clone();
        let name = key.name.clone();
        self.table.remove(&Holder { kind: HolderKind::Service, namespace, name });
        self.pooled.remove(key);
        self.balancers.remove(key);
        let Some(service) = service else { return };
        let claims = stored_claims(service);
        if claims.iter().any(|claim| claim.usage == Usage::PoolAddress) {
            self.pooled.insert(key.clone());
        }
        if service.text("status.loadBalancer.ingress").is_some() {
            self.balancers.insert(key.clone(), service.clone());
        }
        self.table.extend(claims);
    }

    fn put_node(&mut self, name: &Arc<str>, node: Option<&Arc<Object>>) {
        for ip in self.addresses.remove(name).unwrap_or_default() {
            self.proxies.remove(&(ip, name.clone()));
        }
        let Some(node) = node else { return };
        let ports = HostPorts::parse(node.part("metadata.annotations")[INGRESS_PORTS].as_str().unwrap_or("")).web();
        let listed = node.part("status.addresses");
        let listed = listed.as_array().into_iter().flatten();
        let ips: Vec<IpAddr> = listed.filter_map(|one| meta::text(one, "address").parse().ok()).collect();
        self.proxies.extend(ips.iter().map(|ip| ((*ip, name.clone()), ports.clone())));
        self.addresses.insert(name.clone(), ips);
    }

    fn put_for_listeners(&mut self, key: &Key, object: Option<&Arc<Object>>) {
        let Some(kind) = OF_LISTENERS.into_iter().find(|kind| kind.stored() == *key.resource) else { return };
        match object {
            Some(object) => self.gateways.put(kind, &object.without(&["metadata.managedFields", "status.listeners"])),
            None => self.gateways.retain(kind, |other| other.namespace != key.namespace || other.name != key.name),
        }
        self.has_stale_listeners |= kind != Kind::Namespace || !self.gateways.is_empty();
    }
}

impl Index for PortIndex {
    fn resources() -> Vec<String> {
        OF_LISTENERS.into_iter().map(Kind::stored).chain(["services", "nodes"].map(str::to_owned)).collect()
    }

    fn put(&mut self, key: &Key, object: Option<&Arc<Object>>) {
        self.table.extend(std::mem::take(&mut self.hidden));
        match &*key.resource {
            "services" => self.put_service(key, object),
            "nodes" => self.put_node(&key.name, object),
            _ => self.put_for_listeners(key, object),
        }
    }

    fn finish(&mut self) {
        self.table.extend(std::mem::take(&mut self.hidden));
        if std::mem::take(&mut self.has_stale_listeners) {
            self.table.set_listeners(self.gateways.port_claims());
        }
    }
}

/// Parses only the Services that can have claims, and not the status that lists every node.
fn stored_claims(service: &Object) -> Vec<Claim> {
    let has = |path: &str, words: &[&str]| {
        let text = service.text(path).and_then(|text| str::from_utf8(text).ok()).unwrap_or("");
        words.iter().any(|word| text.contains(word))
    };
    match (has("spec", &["nodePort", "LoadBalancer", "externalIPs"]), has("status", &["VIP"])) {
        (_, true) => service_claims(&service.without(&["metadata.managedFields"])),
        (true, _) => service_claims(&service.without(&["metadata.managedFields", "status"])),
        _ => Vec::new(),
    }
}
