//! Builds the table of claims from the cache, and reports the ports that Services wait for.

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, remove_condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Ctx, Plan};
use crate::views::{Node, Service, resource};
use dhow_api::{Tree, meta};
use dhow_net_types::claims::{Claim, Claims, Denial, SETTINGS_NAMESPACE};
use dhow_net_types::{Frontend, HostPorts};
use dhow_routes::Kind;
use dhow_routes::gateway::Gateways;
use dhow_state::Key;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The condition that a Service has while one of its ports brings no traffic.
const WAITING: &str = "dhow.dev/PortUnavailable";

fn settings() -> [Key; 2] {
    [Key::new(resource::NAMESPACES, "", SETTINGS_NAMESPACE), Key::new(resource::ENDPOINTS, "default", "kubernetes")]
}

/// The table without the claims of listeners.
pub(super) fn of_services(cache: &Cache) -> Claims {
    let [namespace, endpoints] = settings().map(|key| cache.object(&key).map(|one| one.tree()).unwrap_or_default());
    let mut table = Claims::default();
    table.configure(&namespace, &endpoints);
    table.extend(cache.everywhere::<Service>().flat_map(|service| service.claims.iter().cloned()));
    table
}

/// Whether a change can alter [`of_services`].
pub(super) fn changes_services(seen: &Seen) -> bool {
    if seen.is(resource::SERVICES) {
        let (old, new) = seen.views::<Service>();
        return old.map_or(&[][..], |one| &one.claims) != new.map_or(&[][..], |one| &one.claims);
    }
    (seen.is(resource::NAMESPACES) || seen.is(resource::ENDPOINTS)) && settings().contains(&seen.key)
}

/// Whether a change can alter the claims of listeners. A label that attaches a ListenerSet also updates the set.
pub(super) fn changes_listeners(seen: &Seen) -> bool {
    seen.is(resource::GATEWAYS) || seen.is(resource::GATEWAY_CLASSES) || seen.key.resource.starts_with("listenersets.")
}

/// The whole table, with the nodes' addresses.
pub(super) struct Verdicts<'a> {
    table: Claims,
    nodes: BTreeMap<IpAddr, &'a HostPorts>,
}

impl<'a> Verdicts<'a> {
    pub(super) fn new(cache: &'a Cache) -> Self {
        let mut table = of_services(cache);
        let mut gateways = Gateways::default();
        for kind in [Kind::GatewayClass, Kind::Gateway, Kind::ListenerSet] {
            for object in cache.everywhere_of(&kind.stored()) {
                gateways.put(kind, &object.without(&["metadata.managedFields", "status.listeners"]));
                let namespace = cache.object(&Key::new(resource::NAMESPACES, "", object.key.namespace.clone()));
                if let Some(namespace) = namespace.filter(|_| kind == Kind::ListenerSet) {
                    gateways.put(Kind::Namespace, &namespace.metadata());
                }
            }
        }
        table.extend(gateways.port_claims());
        let mut nodes = BTreeMap::new();
        for node in cache.all::<Node>("").filter_map(|node| node.entry()) {
            nodes.extend(node.addresses().filter_map(|ip| Some((ip.parse::<IpAddr>().ok()?, node.ingress_ports))));
        }
        Self { table, nodes }
    }

    pub(super) fn denial(&self, claim: &Claim) -> Option<(Frontend, Denial)> {
        self.table.denial(claim, |ip| self.nodes.get(&ip).map(|ports| HostPorts::clone(ports)))
    }

    /// Whether a claim to a port of all nodes gets it on none of them.
    pub(super) fn is_denied_everywhere(&self, claim: &Claim) -> bool {
        self.table.check(claim, true).is_err()
    }
}

/// Estimates the microseconds that [`of_services`] takes.
pub(super) fn cost_us(cache: &Cache) -> u64 {
    cache.everywhere::<Service>().map(|service| 1 + service.claims.len() as u64).sum()
}

/// Whether a Service has the condition.
pub(super) fn is_waiting(service: &Service) -> bool {
    service.object.text("status.conditions").is_some_and(|text| String::from_utf8_lossy(text).contains(WAITING))
}

/// Sets or removes the condition, with an event if it is new, and writes the status in `tree` if it has changed.
pub(super) fn report(
    ctx: &Ctx<'_>,
    plan: &mut Plan,
    service: &Service,
    mut tree: Tree,
    denied: Option<(Frontend, Denial)>,
) {
    match denied.map(|(at, why)| (why.reason(), why.message(at))) {
        None => remove_condition(&mut tree, WAITING),
        Some((_, message)) if condition(&tree, WAITING).is_some_and(|old| meta::text(old, "message") == message) => {}
        Some((reason, message)) => {
            let new = json!({"type": WAITING, "status": "True", "reason": reason, "message": message,
                "lastTransitionTime": ctx.now.to_rfc3339()});
            set_condition(&mut tree, new);
            plan.notes.push(Note::warning(&service.object, reason, message));
        }
    }
    if tree["status"] != service.object.part("status") {
        plan.write(Write::UpdateStatus { tree });
    }
}
