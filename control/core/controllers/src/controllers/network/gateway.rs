//! Writes the statuses of Gateway API objects: acceptance, problems and Gateway addresses. The nodes serve the traffic.
//!
//! All objects share one key, because the status of each depends on the others.

use super::{gateway_addresses, hosts, ports};
use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan, parse_cost_us};
use crate::views::{Node, Secret, Service, resource};
use dhow_api::kinds::DEFINITIONS;
use dhow_api::{Tree, meta};
use dhow_net_types::Proto;
use dhow_net_types::claims::Claims;
use dhow_routes::gateway::{
    ClusterLookup, GATEWAY_CONTROLLER, GROUP, Gateways, class_status, policy_status, route_status,
};
use dhow_routes::{Frontend, Kind, ObjectName, PortRef, Source, SourceKind};
use dhow_state::Key;
use serde_json::json;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The class of the Gateways that nodes serve. Deleted, it comes back.
const CLASS: &str = "dhow";

pub(crate) const CONTROLLER: Controller = Controller { name: "gateway-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let is_own = seen.key.resource.ends_with(GROUP) || (seen.is(DEFINITIONS) && seen.key.name.ends_with(GROUP));
    let has_any = || Kind::OF_GATEWAYS.iter().any(|kind| cache.everywhere_of(&kind.stored()).next().is_some());
    let may_matter = match &*seen.key.resource {
        resource::NODES => {
            let (old, new) = seen.views::<Node>();
            old.and_then(|node| node.entry()) != new.and_then(|node| node.entry())
        }
        resource::SERVICES => {
            let (old, new) = seen.views::<Service>();
            old.map(|one| (&one.ports, one.external)) != new.map(|one| (&one.ports, one.external))
        }
        resource::INGRESSES => hosts::changes_claims(seen),
        resource::CONFIG_MAPS => {
            has_any() && seen.old.iter().chain(&seen.new).any(|side| side.object.part("data").get("ca.crt").is_some())
        }
        resource::INGRESS_CLASSES | resource::SECRETS | resource::NAMESPACES => true,
        _ => false,
    };
    if is_own || ((may_matter || ports::changes_services(seen)) && has_any()) {
        wake(Key::new(Kind::Gateway.stored(), "", ""));
    }
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let mut plan = Plan { cost_us: ports::cost_us(ctx.cache), ..Plan::default() };
    let cache = ctx.cache;
    let mut all = Gateways::default();
    let class = Kind::GatewayClass.stored();
    let is_defined = cache.kinds().by_group_resource(&class).is_some();
    if is_defined && cache.object(&Key::new(class.as_str(), "", CLASS)).is_none() {
        let api_version = format!("{GROUP}/v1");
        let spec = json!({"controllerName": GATEWAY_CONTROLLER});
        let tree =
            json!({"apiVersion": api_version, "kind": "GatewayClass", "metadata": {"name": CLASS}, "spec": spec});
        plan.write(Write::Create { tree });
    }
    let classes: Vec<Tree> = cache.everywhere_of(&Kind::GatewayClass.stored()).map(|class| class.tree()).collect();
    for class in &classes {
        all.put(Kind::GatewayClass, class);
        if meta::text(class, "spec.controllerName") == GATEWAY_CONTROLLER {
            let status = class_status(&part(class), meta::generation(class), ctx.now);
            tell(&mut plan, class.clone(), status);
        }
    }
    for kind in Kind::OF_GATEWAYS.into_iter().chain([Kind::ReferenceGrant, Kind::BackendTlsPolicy]) {
        for object in cache.everywhere_of(&kind.stored()) {
            plan.cost_us += parse_cost_us(object);
            all.put(kind, &object.tree());
        }
    }
    cache.all_of(resource::NAMESPACES, "").iter().for_each(|object| all.put(Kind::Namespace, &object.metadata()));
    // Admission records in each of them whether, and since when, it is attached.
    for set in all.outdated_sets().into_iter().filter_map(|name| cache.object(&key(&Kind::ListenerSet.stored(), name)))
    {
        plan.write(Write::Update { tree: set.tree() });
    }
    plan.cost_us += hosts::served(cache).count() as u64;
    assign_addresses(ctx, &mut all);
    let present = Present { cache, open: OnceCell::new() };
    let statuses = all.resolve(&present, &hosts::owners(cache, hosts::served(cache), &all)).statuses;
    for (kind, name, status) in statuses.gateways {
        let Some(tree) = find(cache, kind, &name) else { continue };
        let own = status.dedicated.as_ref().map(|all| all.iter().map(ToString::to_string).collect());
        let addresses = own.unwrap_or_else(|| addresses(cache, &status.ports));
        let status = status.tree(&part(&tree), &addresses, meta::generation(&tree), ctx.now);
        tell(&mut plan, tree, status);
    }
    for (name, ancestors) in statuses.policies {
        let Some(tree) = find(cache, Kind::BackendTlsPolicy, &name) else { continue };
        if !ancestors.is_empty() || meta::at(&tree, "status").is_some() {
            let status = policy_status(&ancestors, &part(&tree), meta::generation(&tree), ctx.now);
            tell(&mut plan, tree, status);
        }
    }
    for (kind, name, parents) in statuses.routes {
        let Some(tree) = find(cache, Kind::Route(kind), &name) else { continue };
        let status = route_status(&parents, &part(&tree), meta::generation(&tree), ctx.now);
        let is_nobodys = parents.is_empty() && meta::at(&tree, "status").is_none();
        if !is_nobodys {
            tell(&mut plan, tree, status);
        }
    }
    plan
}

fn assign_addresses(ctx: &Ctx<'_>, all: &mut Gateways) {
    let trees: Vec<Tree> = ctx.cache.everywhere_of(resource::GATEWAYS).map(|object| object.tree()).collect();
    let served: Vec<&Tree> =
        trees.iter().filter(|tree| all.has_class(meta::text(tree, "spec.gatewayClassName"))).collect();
    let assigned = gateway_addresses::assign(&ctx.config.gateway_address_pool, &served, |name| all.is_strict(name));
    for (tree, (addresses, fault)) in served.iter().zip(assigned) {
        all.assign(ObjectName::new(meta::namespace(tree), meta::name(tree)), addresses, fault);
    }
}

fn find(cache: &Cache, kind: Kind, name: &ObjectName) -> Option<Tree> {
    cache.object(&key(&kind.stored(), name)).filter(|object| !object.index.deleting).map(|object| object.tree())
}

fn key(resource: &str, name: &ObjectName) -> Key {
    Key::new(resource, Arc::clone(&name.namespace), Arc::clone(&name.name))
}

fn part(tree: &Tree) -> Tree {
    tree.get("status").cloned().unwrap_or_default()
}

/// Writes a status, unless it is there already.
fn tell(plan: &mut Plan, mut tree: Tree, status: Tree) {
    if tree.get("status") != Some(&status) {
        meta::set(&mut tree, "status", status);
        plan.write(Write::UpdateStatus { tree });
    }
}

/// The addresses of the nodes that listen on one of these ports, those of IPv4 first: clients show the first one only.
fn addresses(cache: &Cache, ports: &[Frontend]) -> Vec<String> {
    let open = super::ingress_nodes::serving(cache)
        .filter(|node| ports.iter().any(|port| node.ingress_ports.0.get(port).is_some_and(|real| *real != 0)));
    let all: BTreeSet<(bool, &str)> =
        open.flat_map(|node| node.addresses()).map(|address| (address.contains(':'), address)).collect();
    all.into_iter().map(|(_, address)| address.to_owned()).collect()
}

/// The cluster as it is.
struct Present<'a> {
    cache: &'a Cache,
    /// The real port of each frontend that some node listens on.
    open: OnceCell<BTreeMap<Frontend, u16>>,
}

impl Present<'_> {
    fn service(&self, name: &ObjectName) -> Option<&Arc<Service>> {
        self.cache.get(&key(resource::SERVICES, name))
    }

    fn secret(&self, name: &ObjectName) -> Option<&Arc<Secret>> {
        self.cache.get(&key(resource::SECRETS, name))
    }
}

impl ClusterLookup for Present<'_> {
    fn has_port(&self, service: &ObjectName, port: Option<&PortRef>, proto: Proto) -> bool {
        let ports = self.service(service).into_iter().flat_map(|service| &service.ports);
        ports.filter(|known| (known.protocol == "UDP") == (proto == Proto::Udp)).any(|known| match port {
            Some(PortRef::Number(number)) => known.number == *number,
            Some(PortRef::Name(name)) => known.name == *name,
            None => true,
        })
    }

    fn has_cluster_ip(&self, service: &ObjectName) -> bool {
        self.service(service).is_some_and(|service| !service.headless && !service.external)
    }

    fn is_external_name(&self, service: &ObjectName) -> bool {
        self.service(service).is_some_and(|service| service.external)
    }

    fn has_key(&self, secret: &ObjectName) -> bool {
        self.secret(secret).is_some_and(|secret| secret.has_key())
    }

    fn has_authority(&self, Source { kind, name }: &Source) -> bool {
        let text = match kind {
            SourceKind::Secret => self.secret(name).map(|secret| secret.text("ca.crt")),
            SourceKind::ConfigMap => {
                let map = self.cache.object(&key(resource::CONFIG_MAPS, name));
                map.and_then(|map| Some(map.part("data")["ca.crt"].as_str()?.to_owned()))
            }
        };
        text.is_some_and(|text| dhow_pki::certificate_info_pem(&text).is_ok())
    }

    fn other_claims(&self) -> Claims {
        ports::of_services(self.cache)
    }

    fn open_port(&self, frontend: Frontend) -> Option<u16> {
        let all = || {
            let reported = super::ingress_nodes::serving(self.cache).flat_map(|node| &node.ingress_ports.0);
            reported.filter(|(_, real)| **real != 0).map(|(frontend, real)| (*frontend, *real)).collect()
        };
        self.open.get_or_init(all).get(&frontend).copied()
    }
}
