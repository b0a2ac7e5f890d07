//! Services of type LoadBalancer: assigns the addresses of the nodes, which open the Service's ports, or an address
//! from a pool. Also reports the ports that Services of any type wait for.
//!
//! All Services share one key, so that an address is never assigned twice while a write is in flight.

use super::address_pool::{AddressRequest, Pool};
use super::hosts::is_isolated;
use super::ports::{self, Verdicts};
use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::plan::{Controller, Ctx, Plan, parse_cost_us};
use crate::views::{Entry, Node, Service, resource};
use dhow_api::{Tree, meta};
use dhow_net_types::claims::Usage;
use dhow_net_types::{HARDENED_LABEL, HARDENED_NAMESPACE, INGRESS_NODE_LABEL, LOAD_BALANCER_CLASS, Proto, is_hardened};
use dhow_state::{Key, Object};
use dhow_types::ColdSort as _;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Between two complaints that no address is left.
const COMPLAIN_MS: u64 = 60_000;
/// What a port's status says that no node could open.
const TAKEN: &str = "dhow.dev/PortTaken";

pub(crate) const CONTROLLER: Controller = Controller { name: "service-controller", wakes, reconcile };

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let is_balanced = |side: &crate::cache::Side| side.get::<Service>().is_some_and(|service| service.is_balanced);
    let concerns = match seen.is(resource::NODES) {
        true => {
            let (old, new) = seen.views::<Node>();
            old.and_then(|node| node.entry()) != new.and_then(|node| node.entry())
        }
        false => seen.old.iter().chain(&seen.new).any(is_balanced),
    };
    let may_harden = seen.is(resource::NAMESPACES) && *seen.key.name == *HARDENED_NAMESPACE;
    if concerns || may_harden || ports::changes_services(seen) || ports::changes_listeners(seen) {
        wake(Key::new(resource::SERVICES, "", ""));
    }
}

/// A service that wants a load balancer.
struct Applicant<'a> {
    view: &'a Service,
    tree: Tree,
    ports: Vec<(u16, Proto)>,
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let mut plan = Plan { cost_us: ports::cost_us(ctx.cache), ..Plan::default() };
    let verdicts = Verdicts::new(ctx.cache);
    let has_pool = !ctx.config.load_balancer_pool.is_empty();
    let denied = |service: &Service| {
        // A load balancer with an address from a pool does not depend on the nodes' ports.
        let mut needed = service.claims.iter().filter(|claim| !has_pool || claim.usage != Usage::LoadBalancer);
        needed.find_map(|claim| verdicts.denial(claim))
    };
    let mut services: Vec<Applicant<'_>> = Vec::new();
    // A Service that a finalizer holds keeps its addresses until it is gone.
    let mut kept: Vec<IpAddr> = Vec::new();
    for service in ctx.cache.everywhere::<Service>() {
        plan.cost_us += parse_cost_us(&service.object);
        if service.is_balanced && is_ours(&service.object) {
            services.push(Applicant::of(service));
            continue;
        }
        let was_balanced = !service.is_balanced && has_status(&service.object);
        let denied = denied(service);
        if service.object.index.deleting {
            kept.extend(own(&service.object.tree()));
        } else if was_balanced || denied.is_some() || ports::is_waiting(service) {
            let mut tree = service.object.tree();
            if was_balanced {
                meta::set(&mut tree, "status.loadBalancer", json!({}));
            }
            ports::report(ctx, &mut plan, service, tree, denied);
        }
    }
    // The older one gets the last address of the pool.
    services.cold_sort_by_cached_key(|service| {
        (meta::text(&service.tree, "metadata.creationTimestamp").to_owned(), service.view.object.key.clone())
    });
    let used = services.iter().flat_map(|service| own(&service.tree)).chain(kept);
    let mut addresses = Pool::new(&ctx.config.load_balancer_pool, used);
    if let Some(pool) = &mut addresses {
        for service in ctx.cache.everywhere::<Service>().filter(|one| one.is_balanced) {
            if is_isolated(ctx.cache, &service.object.key.namespace) {
                pool.limit(&service.object.key.namespace, own(&service.object.only("status")));
            }
        }
    }
    let entries = published(ctx.cache);
    let lacks_label = entries.is_empty() && ctx.cache.all::<Node>("").any(|node| node.entry().is_some());
    for mut service in services {
        let object = &service.view.object;
        let points = match &mut addresses {
            Some(pool) => {
                let given = pool.for_namespace(&object.key.namespace).allocate(&service.request());
                if !given.faults.is_empty() {
                    plan.notes.push(Note::warning(object, "AllocationFailed", given.faults.join("; ")));
                    plan.again_in(COMPLAIN_MS);
                }
                let points = given.addresses.iter().map(|ip| json!({"ip": ip.to_string(), "ipMode": "VIP"}));
                (!given.addresses.is_empty()).then(|| points.collect())
            }
            None => Some(nodes(&entries, &service, &verdicts)),
        };
        if lacks_label && !has_pool {
            let words =
                format!("a hardened cluster publishes only ingress nodes: label one `{INGRESS_NODE_LABEL}=true`");
            plan.notes.push(Note::warning(object, "NoIngressNode", words));
        }
        if let Some(points) = points.filter(|new| meta::list(&service.tree, "status.loadBalancer.ingress") != new) {
            if let Some((port, _)) = service.ports.iter().find(|port| !has_pool && is_of_ingresses(ctx.cache, **port)) {
                let words = format!("port {port} on the nodes is kept for Ingresses and Gateways: use another port");
                plan.notes.push(Note::warning(object, "PortTaken", words));
            }
            meta::set(&mut service.tree, "status.loadBalancer.ingress", points);
        }
        ports::report(ctx, &mut plan, service.view, service.tree, denied(service.view));
    }
    plan
}

/// Whether the proxy of a node has a port, or its fallback, for HTTP or HTTPS.
fn is_of_ingresses(cache: &Cache, (number, proto): (u16, Proto)) -> bool {
    let nodes = cache.all::<Node>("").filter_map(|node| node.entry());
    let mut held = nodes.flat_map(|node| [80, 443].map(|web| (web, node.ingress_ports.get(web, proto))));
    held.any(|(web, real)| real == Some(number) || (web == number && real == Some(web + 8000)))
}

fn is_ours(service: &Object) -> bool {
    !service.index.deleting
        && matches!(meta::text(&service.part("spec"), "loadBalancerClass"), "" | LOAD_BALANCER_CLASS)
}

fn has_status(service: &Object) -> bool {
    !meta::list(&service.part("status"), "loadBalancer.ingress").is_empty()
}

impl<'a> Applicant<'a> {
    fn of(service: &'a Service) -> Self {
        let tree = service.object.tree();
        let port = |port: &Tree| {
            let proto = if meta::text(port, "protocol") == "UDP" { Proto::Udp } else { Proto::Tcp };
            Some((u16::try_from(meta::int(port, "port")?).ok()?, proto))
        };
        let ports = meta::list(&tree, "spec.ports").iter().filter_map(port).collect();
        Self { view: service, tree, ports }
    }

    fn request(&self) -> AddressRequest {
        AddressRequest {
            families: self.view.families.iter().map(|family| *family == "IPv6").collect(),
            address: meta::text(&self.tree, "spec.loadBalancerIP").parse().ok(),
            current: own(&self.tree).collect(),
        }
    }
}

/// Returns the nodes whose addresses may be published. Tools write DNS records from them, and a node can report any.
fn published(cache: &Cache) -> Vec<Entry<'_>> {
    let system = cache.object(&Key::new(resource::NAMESPACES, "", HARDENED_NAMESPACE));
    let is_hardened = system.is_some_and(|one| is_hardened(one.index.label(HARDENED_LABEL)));
    cache.all::<Node>("").filter_map(|node| node.entry()).filter(|node| node.is_selected || !is_hardened).collect()
}

/// The nodes that let the service's clients in: those that have all of its ports, or else those that could not open some.
fn nodes(entries: &[Entry<'_>], service: &Applicant<'_>, verdicts: &Verdicts<'_>) -> Vec<Tree> {
    let claims = service.view.claims.iter().filter(|claim| claim.usage == Usage::LoadBalancer);
    let taken: BTreeSet<(u16, Proto)> = claims
        .filter(|claim| verdicts.is_denied_everywhere(claim))
        .map(|claim| (claim.at.port, claim.at.proto))
        .collect();
    let mut good = BTreeMap::new();
    let mut bad = BTreeMap::new();
    for node in entries {
        let real = |(number, proto): &(u16, Proto)| {
            let is_taken = taken.contains(&(*number, *proto));
            let real = if is_taken { Some(0) } else { node.service_ports.get(*number, *proto) };
            real.map(|real| (real, *number, *proto))
        };
        // A node that says nothing of a port yet is about to open it.
        let Some(real) = service.ports.iter().map(real).collect::<Option<Vec<_>>>() else { continue };
        let is_good = real.iter().all(|(real, ..)| *real != 0);
        let status = |(real, number, proto): (u16, u16, Proto)| match real {
            0 => json!({"port": number, "protocol": proto.to_string(), "error": TAKEN}),
            real => json!({"port": real, "protocol": proto.to_string()}),
        };
        let ports: Vec<Tree> = real.into_iter().map(status).collect();
        // The addresses of the service's families, and in any case one.
        let is_wanted = |ip: &&str| service.view.families.contains(&if ip.contains(':') { "IPv6" } else { "IPv4" });
        let wanted: Vec<&str> = node.addresses().filter(is_wanted).collect();
        for ip in if wanted.is_empty() { vec![node.addresses.0] } else { wanted } {
            let point = json!({"ip": ip, "ipMode": "Proxy", "ports": ports});
            if is_good { &mut good } else { &mut bad }.insert(ip, point);
        }
    }
    if good.is_empty() { bad } else { good }.into_values().collect()
}

/// The addresses that a service has for itself.
fn own(service: &Tree) -> impl Iterator<Item = IpAddr> + use<'_> {
    let points = meta::list(service, "status.loadBalancer.ingress").iter();
    points
        .filter(|point| meta::text(point, "ipMode") != "Proxy")
        .filter_map(|point| meta::text(point, "ip").parse().ok())
}
