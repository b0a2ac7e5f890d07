//! Writes the statuses of Gateway API objects: acceptance, problems and Gateway addresses. The nodes serve the traffic.
//!
//! All objects share one key, because the status of each depends on the others.

use super::hosts;
use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Node, Service, resource};
use dhow_api::kinds::DEFINITIONS;
use dhow_api::{Tree, meta};
use dhow_net_types::Proto;
use dhow_routes::gateway::{ClusterLookup, GATEWAY_CONTROLLER, GROUP, Gateways, RouteKind, class_status, route_status};
use dhow_routes::{Kind, ObjectName};
use dhow_state::{Key, Object};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Every text in PEM begins like this in Base64.
const PEM: &str = "LS0tLS1CRUdJTi";
/// The class of the Gateways that nodes serve. Deleted, it comes back.
const CLASS: &str = "dhow";
const ROUTES: [RouteKind; 4] = [RouteKind::Http, RouteKind::Grpc, RouteKind::Tls, RouteKind::Tcp];

pub(crate) const CONTROLLER: Controller = Controller { name: "gateway-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let is_own = seen.key.resource.ends_with(GROUP) || (seen.is(DEFINITIONS) && seen.key.name.ends_with(GROUP));
    let has_any = || cache.everywhere_of(&Kind::Gateway.stored()).next().is_some();
    let may_matter = match &*seen.key.resource {
        resource::NODES => {
            let (old, new) = seen.views::<Node>();
            old.and_then(|node| node.entry()) != new.and_then(|node| node.entry())
        }
        resource::SERVICES => {
            let (old, new) = seen.views::<Service>();
            old.map(|service| &service.ports) != new.map(|service| &service.ports)
        }
        resource::INGRESSES => hosts::changes_claims(seen),
        resource::INGRESS_CLASSES | resource::SECRETS | resource::NAMESPACES => true,
        _ => false,
    };
    if is_own || (may_matter && has_any()) {
        wake(Key::new(Kind::Gateway.stored(), "", ""));
    }
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let mut plan = Plan::default();
    let cache = ctx.cache;
    let mut all = Gateways::default();
    let class = Kind::GatewayClass.stored();
    let is_defined = cache.kinds().by_group_resource(&class).is_some();
    if is_defined && cache.object(&Key::new(class.as_str(), "", CLASS)).is_none() {
        let (api_version, spec) = (format!("{GROUP}/v1"), json!({"controllerName": GATEWAY_CONTROLLER}));
        let tree =
            json!({"apiVersion": api_version, "kind": "GatewayClass", "metadata": {"name": CLASS}, "spec": spec});
        plan.write(Write::Create { tree });
    }
    let classes: Vec<Tree> = cache.everywhere_of(&Kind::GatewayClass.stored()).map(|class| class.tree()).collect();
    for class in &classes {
        all.put_class(class);
        if meta::text(class, "spec.controllerName") == GATEWAY_CONTROLLER {
            let status = class_status(&part(class), meta::generation(class), ctx.now);
            tell(&mut plan, class.clone(), status);
        }
    }
    let trees = |kind: Kind| cache.everywhere_of(&kind.stored()).map(|object| object.tree()).collect::<Vec<Tree>>();
    trees(Kind::Gateway).iter().for_each(|tree| all.put_gateway(tree));
    trees(Kind::ReferenceGrant).iter().for_each(|tree| all.put_grant(tree));
    cache.all_of(resource::NAMESPACES, "").iter().for_each(|object| all.put_namespace(&object.metadata()));
    for kind in ROUTES {
        trees(Kind::Route(kind)).iter().for_each(|tree| all.put_route(kind, tree));
    }
    let statuses = all.resolve(&Present(cache), &hosts::owners(cache, hosts::served(cache), &all)).statuses;
    for (name, status) in statuses.gateways {
        let Some(tree) = find(cache, Kind::Gateway, &name) else { continue };
        let addresses = addresses(cache, &status.ports);
        let status = status.tree(&part(&tree), &addresses, meta::generation(&tree), ctx.now);
        tell(&mut plan, tree, status);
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

fn find(cache: &Cache, kind: Kind, name: &ObjectName) -> Option<Tree> {
    let key = Key::new(kind.stored(), Arc::clone(&name.namespace), Arc::clone(&name.name));
    cache.object(&key).filter(|object| !object.index.deleting).map(|object| object.tree())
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
fn addresses(cache: &Cache, ports: &[u16]) -> Vec<String> {
    let open = super::ingress_nodes::serving(cache).filter(|node| {
        ports.iter().any(|port| node.ingress_ports.get(*port, Proto::Tcp).is_some_and(|real| real != 0))
    });
    let all: BTreeSet<(bool, &str)> =
        open.flat_map(|node| node.addresses()).map(|address| (address.contains(':'), address)).collect();
    all.into_iter().map(|(_, address)| address.to_owned()).collect()
}

/// The cluster as it is.
struct Present<'a>(&'a Cache);

impl ClusterLookup for Present<'_> {
    fn has_port(&self, service: &ObjectName, port: u16) -> bool {
        let key = Key::new(resource::SERVICES, Arc::clone(&service.namespace), Arc::clone(&service.name));
        self.0.get::<Service>(&key).is_some_and(|service| service.ports.iter().any(|known| known.number == port))
    }

    fn has_key(&self, secret: &ObjectName) -> bool {
        let key = Key::new(resource::SECRETS, Arc::clone(&secret.namespace), Arc::clone(&secret.name));
        let has = |secret: &Arc<Object>| {
            let tree = secret.tree();
            let is_pem = |field: &str| tree["data"][field].as_str().is_some_and(|text| text.starts_with(PEM));
            is_pem("tls.crt") && is_pem("tls.key")
        };
        self.0.object(&key).is_some_and(has)
    }

    fn is_open(&self, port: u16) -> bool {
        !addresses(self.0, &[port]).is_empty()
    }
}
