//! Finds the workloads to which Ingresses and Gateway API routes lead.

use super::Labels;
use super::counters::Workload;
use dhow_api::{Tree, meta};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) struct Route {
    /// `ingress` or `route`.
    kind: &'static str,
    namespace: String,
    name: String,
    hosts: Vec<String>,
    pub(super) workloads: BTreeSet<Workload>,
}

pub(super) fn find(ingresses: &[Tree], routes: &[Tree], services: &[Tree], labels: &Labels<'_>) -> Vec<Route> {
    let route = |kind, object: &Tree, hosts: Vec<&str>, backends: Vec<(&str, &str)>| {
        let is_backend = |service: &&Tree| backends.contains(&(meta::namespace(service), meta::name(service)));
        Route {
            kind,
            namespace: meta::namespace(object).to_owned(),
            name: meta::name(object).to_owned(),
            hosts: hosts.into_iter().map(str::to_owned).collect(),
            workloads: services.iter().filter(is_backend).flat_map(|service| selected(service, labels)).collect(),
        }
    };
    let mut found = Vec::new();
    for ingress in ingresses {
        let rules = meta::list(ingress, "spec.rules");
        let paths = rules.iter().flat_map(|rule| meta::list(rule, "http.paths"));
        let backends = paths.map(|path| &path["backend"]).chain([&ingress["spec"]["defaultBackend"]]);
        let backends = backends.map(|backend| (meta::namespace(ingress), meta::text(backend, "service.name")));
        let hosts = rules.iter().filter_map(|rule| rule["host"].as_str());
        found.push(route("ingress", ingress, hosts.collect(), backends.collect()));
    }
    // A route whose parent is a Service shapes traffic within the cluster.
    let has_gateway = |object: &&Tree| meta::list(object, "spec.parentRefs").iter().any(|it| it["kind"] != "Service");
    for object in routes.iter().filter(has_gateway) {
        let backends = meta::list(object, "spec.rules").iter().flat_map(|rule| meta::list(rule, "backendRefs"));
        let own = meta::namespace(object);
        let backends =
            backends.map(|backend| (backend["namespace"].as_str().unwrap_or(own), meta::text(backend, "name")));
        let hosts = meta::list(object, "spec.hostnames").iter().filter_map(Tree::as_str);
        found.push(route("route", object, hosts.collect(), backends.collect()));
    }
    found
}

/// Returns the `TrafficNode` from which a workload gets the Ingress proxy's requests. Nodes count these by workload and
/// not by route, so several routes to one workload share a node.
pub(super) fn node(routes: &[Route], destination: &Workload) -> Tree {
    merged(&routes.iter().filter(|route| route.workloads.contains(destination)).collect::<Vec<_>>())
}

/// Returns the `TrafficNode` of the route with this namespace and name.
pub(super) fn named(routes: &[Route], (namespace, name): &(String, String)) -> Tree {
    match routes.iter().find(|route| route.namespace == *namespace && route.name == *name) {
        None if !name.is_empty() => {
            json!({"id": format!("route/{namespace}/{name}"), "kind": "route", "namespace": namespace, "name": name})
        }
        found => merged(found.as_slice()),
    }
}

fn merged(leading: &[&Route]) -> Tree {
    let Some(first) = leading.first() else {
        return json!({"id": "ingress", "kind": "proxy", "name": "Ingress proxy"});
    };
    let ids: Vec<String> = leading.iter().map(|it| format!("{}/{}/{}", it.kind, it.namespace, it.name)).collect();
    let names: Vec<&str> = leading.iter().map(|route| route.name.as_str()).collect();
    let hosts: BTreeSet<&String> = leading.iter().flat_map(|route| &route.hosts).collect();
    json!({"id": ids.join(","), "kind": first.kind, "namespace": first.namespace, "name": names.join(", "), "hosts": hosts})
}

fn selected(service: &Tree, labels: &Labels<'_>) -> Vec<Workload> {
    let selector: Vec<(&str, &str)> = meta::texts(service, "spec.selector").collect();
    let matches = |labels: &&[(String, String)]| {
        selector.iter().all(|wanted| labels.iter().any(|(key, value)| (key.as_str(), value.as_str()) == *wanted))
    };
    let candidates =
        labels.iter().filter(|(workload, _)| !selector.is_empty() && workload.0 == meta::namespace(service));
    candidates.filter(|(_, all)| all.iter().any(matches)).map(|(workload, _)| workload.clone()).collect()
}
