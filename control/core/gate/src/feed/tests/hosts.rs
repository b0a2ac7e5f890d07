//! Builds a node's routing table from its feed, and checks that other namespaces keep their hosts and guards.

use super::*;
use dhow_routes::gateway::{AssumeResolved, RouteKind};
use dhow_routes::{Frontend, Objects, Target};

const CHALLENGE: &str = "/.well-known/acme-challenge/x";

/// The namespace `shop` is at the site. `bank` is strictly isolated, and like `other` it is elsewhere.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.put(NAMESPACES, "bank", json!({"metadata": {"labels": {"dhow.dev/isolation": "strict"}}}));
    cluster.put(&Kind::IngressClass.stored(), "dhow", json!({"spec": {"controller": "dhow.dev/ingress"}}));
    cluster.put(&Kind::GatewayClass.stored(), "dhow", json!({"spec": {"controllerName": "dhow.dev/gateway"}}));
    cluster
}

/// Stores an object. Those of `shop` are the newest.
fn put(cluster: &mut Cluster, kind: Kind, name: &str, spec: Tree) {
    let created = if name.starts_with("shop/") { "2026-02-01T00:00:00Z" } else { "2026-01-01T00:00:00Z" };
    cluster.put(&kind.stored(), name, json!({"metadata": {"creationTimestamp": created}, "spec": spec}));
}

fn ingress(host: &str, path: &str) -> Tree {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let rule = json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}});
    json!({"ingressClassName": "dhow", "rules": [rule]})
}

/// Returns the namespace whose rule gets a request at the site.
fn receiver(cluster: &mut Cluster, host: &str, path: &str) -> String {
    let mut objects = Objects::default();
    for kind in Kind::ALL {
        cluster.objects("a1", kind.resource().1).iter().for_each(|(_, tree)| objects.put(kind, tree));
    }
    let table = objects.build(&AssumeResolved).table;
    let target = Target { host, path, query: None, method: &Default::default(), headers: &Default::default() };
    let rule = table.listeners[&Frontend::tcp(80)].find(&target);
    rule.map_or_else(|| "nobody".to_owned(), |rule| rule.origin.namespace.to_string())
}

#[test]
fn the_owner_of_a_host_counts_at_a_site_that_runs_none_of_its_pods() {
    for (own, (name, host, path), request, expected) in [
        ("bank.example", ("bank/i", "bank.example", "/app"), ("bank.example", "/"), "nobody"),
        ("bank.example", ("bank/i", "*.example", "/"), ("bank.example", "/"), "nobody"),
        ("*.example", ("bank/i", "bank.example", "/"), ("bank.example", "/"), "nobody"),
        ("", ("bank/i", "bank.example", "/"), ("bank.example", "/"), "nobody"),
        ("", ("bank/i", "bank.example", "/"), ("free.example", "/"), "shop"),
        ("", ("other/i", "a.example", "/"), ("a.example", CHALLENGE), "nobody"),
        ("a.example", ("other/i", "a.example", "/admin"), ("a.example", "/admin"), "other"),
        ("a.example", ("other/i", "a.example", "/admin"), ("a.example", "/"), "shop"),
        ("a.example", ("other/i", "a.example", "/"), ("a.example", "/"), "other"),
    ] {
        let mut cluster = cluster();
        put(&mut cluster, Kind::Ingress, "shop/i", ingress(own, "/"));
        assert_eq!(receiver(&mut cluster, request.0, request.1), "shop");
        put(&mut cluster, Kind::Ingress, name, ingress(host, path));
        assert_eq!(receiver(&mut cluster, request.0, request.1), expected, "`{own}` against {name} {host}{path}");
        cluster.put(INGRESSES, name, Tree::Null);
        assert_eq!(receiver(&mut cluster, request.0, request.1), "shop");
    }
}

#[test]
fn a_route_owns_its_host_through_a_gateway_that_comes_later() {
    let mut cluster = cluster();
    put(&mut cluster, Kind::Ingress, "shop/i", ingress("", "/"));
    let route = json!({"hostnames": ["bank.example"], "parentRefs": [{"namespace": "other", "name": "g"}]});
    put(&mut cluster, Kind::Route(RouteKind::Http), "bank/r", route);
    assert_eq!(receiver(&mut cluster, "bank.example", "/"), "shop");
    let open =
        json!({"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}});
    let tls = json!({"name": "https", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "key"}]}});
    put(&mut cluster, Kind::Gateway, "other/g", json!({"gatewayClassName": "dhow", "listeners": [open, tls]}));
    assert_eq!(receiver(&mut cluster, "bank.example", "/"), "bank");
    assert!(!cluster.objects("a1", "gateways")[0].1.to_string().contains("certificateRefs"));
}

#[test]
fn a_site_hears_nothing_of_unrelated_hosts_and_nothing_but_claims_of_overlapping_ones() {
    let mut cluster = cluster();
    put(&mut cluster, Kind::Ingress, "shop/i", ingress("a.shops.example", "/"));
    let listener = json!({"name": "http", "port": 80, "protocol": "HTTP", "hostname": "*.shops.example"});
    put(&mut cluster, Kind::Gateway, "shop/g", json!({"gatewayClassName": "dhow", "listeners": [listener]}));
    put(&mut cluster, Kind::Route(RouteKind::Http), "shop/mesh", json!({"parentRefs": [{"kind": "Service"}]}));
    cluster.lines("a1");
    cluster.catalog.take_affected();
    for host in ["b.shops.example", "shops.example", "*.a.shops.example", ""] {
        put(&mut cluster, Kind::Ingress, "other/i", ingress(host, "/"));
        assert!(!cluster.catalog.take_affected().contains("a1"), "{host}");
    }
    let mut wider = ingress("*.example", "/");
    wider["tls"] = json!([{"hosts": ["*.example"], "secretName": "key"}]);
    put(&mut cluster, Kind::Ingress, "other/i", wider);
    let claim =
        json!({"ingressClassName": "dhow", "rules": [{"host": "*.example"}], "tls": [{"hosts": ["*.example"]}]});
    assert_eq!(cluster.objects("a1", "ingresses")[0].1["spec"], claim);
}

#[test]
fn the_claim_of_a_route_takes_only_the_paths_that_it_matches() {
    let mut cluster = cluster();
    let all = json!({"namespaces": {"from": "All"}});
    let open = json!({"name": "http", "port": 80, "protocol": "HTTP", "hostname": "a.example", "allowedRoutes": all});
    put(&mut cluster, Kind::Gateway, "shop/g", json!({"gatewayClassName": "dhow", "listeners": [open]}));
    for (name, host, path) in [("shop/r", "a.example", "/"), ("other/r", "*.example", "/api")] {
        let matches = json!([{"path": {"type": "PathPrefix", "value": path}}]);
        let rules = json!([{"matches": matches, "backendRefs": [{"name": "web", "port": 80}]}]);
        let route = json!({"hostnames": [host], "parentRefs": [{"namespace": "shop", "name": "g"}], "rules": rules});
        put(&mut cluster, Kind::Route(RouteKind::Http), name, route);
    }
    assert_eq!(receiver(&mut cluster, "a.example", "/"), "shop");
    assert_eq!(receiver(&mut cluster, "a.example", "/api"), "other");
}
