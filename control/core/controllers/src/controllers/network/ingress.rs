//! Ingresses: writes their addresses to the status and reports problems as events. The nodes serve the traffic.

use super::{acme, hosts, ingress_nodes};
use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Ingress, Issuer, Node, Service, resource};
use dhow_api::{Tree, meta};
use dhow_net_types::Proto;
use dhow_routes::{Budgets, GlobalGuard, IngressClasses, PortRef, Problem, REPORTED_MAX, Upstream};
use dhow_state::Key;
use dhow_types::ColdSort;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// By which ports clients come.
const PORTS: [u16; 2] = [80, 443];

pub(crate) const CONTROLLER: Controller = Controller { name: "ingress-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    hosts::wake_affected(cache, seen, &mut |ingress| wake(ingress.object.key.clone()));
    let mut wake_all = || cache.everywhere::<Ingress>().for_each(|ingress| wake(ingress.object.key.clone()));
    if seen.is(resource::INGRESSES) {
        wake(seen.key.clone());
    } else if seen.is(resource::INGRESS_CLASSES) || ingress_nodes::may_change_restriction(seen) {
        wake_all();
    } else if seen.is(resource::NODES) {
        let (old, new) = seen.views::<Node>();
        if old.and_then(|node| node.entry()) != new.and_then(|node| node.entry()) {
            wake_all();
        }
    } else if seen.is(resource::SECRETS) && (seen.old.is_none() || seen.new.is_none()) {
        let names = |ingress: &&Arc<Ingress>| {
            ingress.routes.certificates.iter().any(|certificate| *certificate.secret.name == *seen.key.name)
        };
        let all = cache.all::<Ingress>(&seen.key.namespace).filter(names);
        all.for_each(|ingress| wake(ingress.object.key.clone()));
    } else if seen.is(resource::SERVICES) {
        let (old, new) = seen.views::<Service>();
        if old.map(|service| (&service.ports, service.external))
            != new.map(|service| (&service.ports, service.external))
        {
            let named = |ingress: &&Arc<Ingress>| {
                ingress.routes.upstreams().iter().any(|upstream| *upstream.service.name == *seen.key.name)
            };
            let namespace = Arc::clone(&seen.key.namespace);
            cache.all::<Ingress>(&namespace).filter(named).for_each(|ingress| wake(ingress.object.key.clone()));
        }
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let classes: Vec<Tree> = ctx.cache.all_of(resource::INGRESS_CLASSES, "").iter().map(|class| class.tree()).collect();
    let classes = IngressClasses::read(&classes);
    let Some(ingress) = ctx.cache.get::<Ingress>(key) else { return plan };
    if ingress.object.index.deleting || !classes.have(&ingress.routes) {
        return plan;
    }
    let mut tree = ingress.object.tree();
    let wanted = Tree::from(addresses(ctx.cache, ingress));
    let known = meta::at(&tree, "status.loadBalancer.ingress").cloned().unwrap_or_else(|| json!([]));
    if known != wanted {
        meta::set(&mut tree, "status.loadBalancer.ingress", wanted);
        plan.write(Write::UpdateStatus { tree });
        // That write brings the Ingress here again: one complaint is enough.
        return plan;
    }
    plan.notes = warnings(ctx.cache, &classes, ingress, &tree);
    plan
}

/// Returns the current faults of an Ingress that the nodes serve.
pub(crate) fn warnings(cache: &Cache, classes: &IngressClasses, ingress: &Ingress, tree: &Tree) -> Vec<Note> {
    let mut notes = Vec::new();
    let (related, owners) = hosts::related(cache, &ingress.routes.hosts);
    let conflicts = ingress.routes.conflicts(&related, &owners);
    let over_budget = charge(cache, classes, ingress).err();
    let guards: Vec<Problem> = classes.guards(&ingress.routes).map(GlobalGuard::problem).collect();
    let problems = over_budget.iter().chain(&guards).chain(&ingress.routes.problems).chain(&conflicts);
    for problem in problems.take(REPORTED_MAX) {
        notes.push(Note::warning(&ingress.object, problem.reason, problem.message.clone()));
    }
    if acme::is_built_in(ingress.issuer, cache) {
        let incomplete = acme::incomplete(tree).into_iter();
        notes.extend(incomplete.map(|message| Note::warning(&ingress.object, "IncompleteTls", message)));
    }
    for secret in missing_certificates(cache, ingress) {
        let words = format!("Secret `{secret}` not found: its hosts are served with a self-signed certificate");
        notes.push(Note::warning(&ingress.object, "MissingCertificate", words));
    }
    for upstream in ingress.routes.upstreams() {
        if let Some(message) = missing(cache, upstream) {
            notes.push(Note::warning(&ingress.object, "MissingService", message));
        }
    }
    notes
}

/// Charges an Ingress to the budget of its namespace after the older ones, as the nodes do.
fn charge(cache: &Cache, classes: &IngressClasses, ingress: &Ingress) -> Result<(), Problem> {
    let own = &ingress.routes;
    let namespace = &*ingress.object.key.namespace;
    if (cache.ingresses.cost_beside(&own.name) + own.cost).check().is_ok() {
        return Ok(());
    }
    let all = cache.all::<Ingress>(namespace).map(|other| &other.routes);
    let mut older: Vec<_> =
        all.filter(|other| classes.have(other) && (other.created, &other.name) < (own.created, &own.name)).collect();
    older.cold_sort_by_key(|other| other.created);
    let mut budgets = Budgets::default();
    for other in older {
        let _reported_there = budgets.charge(namespace, other.cost);
    }
    budgets.charge(namespace, own.cost)
}

/// Returns `status.loadBalancer.ingress`. It omits a node that cannot open the port on which the Ingress answers.
fn addresses(cache: &Cache, ingress: &Ingress) -> Vec<Tree> {
    let [http, https] = PORTS;
    let needed = if ingress.routes.certificates.is_empty() { http } else { https };
    let mut entries: Vec<Tree> = Vec::new();
    for node in ingress_nodes::serving(cache).filter(|node| node.ingress_ports.get(needed, Proto::Tcp) != Some(0)) {
        let open = PORTS.iter().filter_map(|port| node.ingress_ports.get(*port, Proto::Tcp)).filter(|port| *port != 0);
        let open: Vec<Tree> = open.map(|port| json!({"port": port, "protocol": "TCP"})).collect();
        for address in node.addresses().filter(|_| !open.is_empty()) {
            let entry = json!({"ip": address, "ports": open});
            if !entries.contains(&entry) {
                entries.push(entry);
            }
        }
    }
    entries
}

/// The Secrets that an Ingress names, that are not there, and that nobody is asked to fill.
fn missing_certificates<'a>(cache: &Cache, ingress: &'a Ingress) -> BTreeSet<&'a str> {
    let is_missing = |name: &&str| {
        let key = Key::new(resource::SECRETS, Arc::clone(&ingress.object.key.namespace), *name);
        cache.object(&key).is_none() && !acme::is_requested(cache, &key)
    };
    let names = ingress.routes.certificates.iter().map(|certificate| &*certificate.secret.name);
    names.filter(|_| ingress.issuer == Issuer::None).filter(is_missing).collect()
}

fn missing(cache: &Cache, upstream: &Upstream) -> Option<String> {
    let Upstream { service, port, .. } = upstream;
    let Some(found) = cache.get::<Service>(&Key::new(resource::SERVICES, &*service.namespace, &*service.name)) else {
        return Some(format!("Service `{}` not found: its requests get status 503", service.name));
    };
    let has_port = found.ports.iter().any(|known| match port {
        PortRef::Name(name) => known.name == *name,
        PortRef::Number(number) => known.number == *number,
    });
    let has_port = has_port || (found.external && matches!(port, PortRef::Number(_)));
    let words = format!("Service `{}` has no port `{port}`: its requests get status 503", service.name);
    (!has_port).then_some(words)
}
