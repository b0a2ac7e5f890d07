//! Addresses and events of Ingresses and of Services of type LoadBalancer.

use crate::world::World;
use dhow_api::{Tree, meta};
use dhow_controllers::Config;
use serde_json::json;

/// Gives a node addresses, and the ports by which the world comes in.
fn open(world: &mut World, node: &str, addresses: &[&str], ingress: &str, service: &str) {
    world.edit("nodes", node, |tree| {
        meta::set_annotation(tree, "dhow.dev/ingress-ports", ingress);
        meta::set_annotation(tree, "dhow.dev/service-ports", service);
    });
    let mut tree = world.get("nodes", "", node).unwrap();
    let addresses = addresses.iter().map(|address| json!({"type": "InternalIP", "address": address}));
    tree["status"]["addresses"] = addresses.collect();
    world.update_status(tree).unwrap();
    world.settle();
}

fn class(name: &str, controller: &str) -> Tree {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": name},
        "spec": {"controller": controller}})
}

fn ingress(name: &str, class: &str, service: &str) -> Tree {
    let backend = json!({"service": {"name": service, "port": {"number": 80}}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": backend});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name, "namespace": "default"},
        "spec": {"ingressClassName": class, "rules": [{"host": "x.test", "http": {"paths": [path]}}]}})
}

fn service(name: &str, spec: Tree) -> Tree {
    let mut tree = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"},
        "spec": {"type": "LoadBalancer", "ports": [{"port": 80, "protocol": "TCP"}]}});
    for (field, value) in spec.as_object().unwrap() {
        tree["spec"][field] = value.clone();
    }
    tree
}

/// The addresses in a status, with their ports or why there are none.
fn points(world: &World, resource: &str, name: &str) -> Vec<String> {
    let tree = world.get(resource, "default", name).unwrap();
    let port = |port: &Tree| format!("{}{}", port["port"], port["error"].as_str().map_or("", |_| "!"));
    let point = |point: &Tree| {
        let ports: Vec<String> = meta::list(point, "ports").iter().map(port).collect();
        format!("{} {}", meta::text(point, "ip"), ports.join(","))
    };
    meta::list(&tree, "status.loadBalancer.ingress").iter().map(point).collect()
}

#[test]
fn an_ingress_publishes_only_the_selected_nodes() {
    let mut world = World::new(1, &["n1", "n2"]);
    world.create(class("dhow", "dhow.dev/ingress"));
    world.create(ingress("web", "dhow", "web"));
    open(&mut world, "n1", &["192.0.2.1"], "80=80", "");
    open(&mut world, "n2", &["192.0.2.2"], "80=80", "");
    world.edit("nodes", "n2", |tree| meta::set_label(tree, dhow_net_types::INGRESS_NODE_LABEL, "true"));
    world.settle();
    let labels = json!({dhow_net_types::INGRESS_RESTRICTED_LABEL: "selected"});
    world.create(
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system", "labels": labels}}),
    );
    world.settle();
    assert_eq!(points(&world, "ingresses.networking.k8s.io", "web"), ["192.0.2.2 80"]);
}

#[test]
fn an_ingress_with_tls_omits_a_node_without_the_https_port() {
    let mut world = World::new(1, &["n1", "n2"]);
    world.create(class("dhow", "dhow.dev/ingress"));
    let mut secure = ingress("web", "dhow", "web");
    secure["spec"]["tls"] = json!([{"hosts": ["x.test"], "secretName": "tls"}]);
    world.create(secure);
    open(&mut world, "n1", &["192.0.2.1"], "80=80,443=0", "");
    open(&mut world, "n2", &["192.0.2.2"], "80=0,443=443", "");
    assert_eq!(points(&world, "ingresses.networking.k8s.io", "web"), ["192.0.2.2 443"]);
}

#[test]
fn an_ingress_says_where_it_is_and_what_is_wrong() {
    let mut world = World::new(1, &["n1", "n2"]);
    world.create(class("dhow", "dhow.dev/ingress"));
    world.create(class("other", "example.com/ingress"));
    world.create(ingress("web", "dhow", "web"));
    world.create(ingress("theirs", "other", "web"));
    world.settle();
    assert_eq!(points(&world, "ingresses.networking.k8s.io", "web"), Vec::<String>::new(), "nobody listens yet");
    assert_eq!(world.events("MissingService").len(), 1, "{:?}", world.events("MissingService"));
    open(&mut world, "n1", &["192.0.2.1"], "80=8080,443=8443", "");
    open(&mut world, "n2", &["192.0.2.2"], "80=0,443=443", "");
    assert_eq!(points(&world, "ingresses.networking.k8s.io", "web"), ["192.0.2.1 8080,8443"]);
    open(&mut world, "n2", &["192.0.2.2", "2001:db8::2"], "80=80,443=0", "");
    assert_eq!(
        points(&world, "ingresses.networking.k8s.io", "web"),
        ["192.0.2.1 8080,8443", "192.0.2.2 80", "2001:db8::2 80"]
    );
    assert_eq!(points(&world, "ingresses.networking.k8s.io", "theirs"), Vec::<String>::new());
    world.pass(60_000);
    world.create(ingress("late", "dhow", "web"));
    world.settle();
    let taken = world.events("PathTaken");
    assert!(taken.len() == 1 && taken[0].contains("default/web"), "{taken:?}");
}

#[test]
fn a_load_balancer_has_the_addresses_of_the_nodes_that_opened_its_ports() {
    let mut world = World::new(2, &["n1", "n2"]);
    world.create(service("first", json!({})));
    world.create(service("foreign", json!({"loadBalancerClass": "example.com/cloud"})));
    world.settle();
    assert_eq!(points(&world, "services", "first"), Vec::<String>::new());
    open(&mut world, "n1", &["192.0.2.1", "2001:db8::1"], "", "80=8080,90=90");
    open(&mut world, "n2", &["192.0.2.2"], "", "80=0,90=90");
    assert_eq!(points(&world, "services", "first"), ["192.0.2.1 8080"]);
    let ports = json!([{"port": 90, "protocol": "TCP"}]);
    world.create(service("six", json!({"ipFamilies": ["IPv6"], "ports": ports})));
    world.settle();
    assert_eq!(
        points(&world, "services", "six"),
        ["192.0.2.2 90", "2001:db8::1 90"],
        "each node has one address at least"
    );
    world.delete("services", "default", "six", dhow_controllers::Propagation::Background);
    world.pass(60_000);
    world.create(service("second", json!({})));
    world.settle();
    assert_eq!(
        points(&world, "services", "second"),
        ["192.0.2.1 80!", "192.0.2.2 80!"],
        "it can be reached by its node port"
    );
    assert_eq!(world.events("PortTaken").len(), 1);
    let waits = |world: &World, name| {
        crate::world::reason(&world.get("services", "default", name).unwrap(), "dhow.dev/PortUnavailable")
    };
    assert_eq!([waits(&world, "first"), waits(&world, "second")], ["", "PortTaken"]);
    assert_eq!(points(&world, "services", "foreign"), Vec::<String>::new());
    world.edit("services", "first", |tree| tree["spec"]["type"] = "ClusterIP".into());
    world.settle();
    assert_eq!(points(&world, "services", "first"), Vec::<String>::new());
    assert_eq!(points(&world, "services", "second"), ["192.0.2.1 8080"], "the port is free again");
    assert_eq!(waits(&world, "second"), "");
}

#[test]
fn a_load_balancer_publishes_only_addresses_and_in_a_hardened_cluster_only_those_of_ingress_nodes() {
    let mut world = World::new(1, &["n1", "n2", "n3"]);
    world.create(service("web", json!({})));
    for (node, address) in [("n1", "192.0.2.1"), ("n2", "192.0.2.2"), ("n3", "stored by an earlier release")] {
        open(&mut world, node, &[address], "", "80=80");
    }
    assert_eq!(points(&world, "services", "web"), ["192.0.2.1 80", "192.0.2.2 80"]);
    let labels = json!({dhow_net_types::HARDENED_LABEL: "true"});
    world.create(
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-system", "labels": labels}}),
    );
    world.settle();
    assert_eq!((points(&world, "services", "web").len(), world.events("NoIngressNode").len()), (0, 1));
    world.edit("nodes", "n2", |tree| meta::set_label(tree, dhow_net_types::INGRESS_NODE_LABEL, "true"));
    world.settle();
    assert_eq!(points(&world, "services", "web"), ["192.0.2.2 80"]);
}

#[test]
fn a_load_balancer_hears_of_an_earlier_external_ip_on_a_node() {
    let mut world = World::new(2, &["n1", "n2"]);
    world.create(service("first", json!({"type": "ClusterIP", "externalIPs": ["192.0.2.1"]})));
    world.pass(60_000);
    world.create(service("second", json!({})));
    let waits = |world: &World| {
        crate::world::reason(&world.get("services", "default", "second").unwrap(), "dhow.dev/PortUnavailable")
    };
    open(&mut world, "n2", &["192.0.2.2"], "", "80=80");
    assert_eq!(waits(&world), "", "no node has that address");
    open(&mut world, "n1", &["192.0.2.1"], "", "80=0");
    assert_eq!(waits(&world), "PortTaken");
    assert_eq!(points(&world, "services", "second"), ["192.0.2.2 80"]);
}

#[test]
fn a_load_balancer_hears_that_ingresses_have_its_port() {
    let mut world = World::new(2, &["n1"]);
    world.create(service("first", json!({})));
    open(&mut world, "n1", &["192.0.2.1"], "", "80=80");
    assert_eq!(world.events("PortTaken"), Vec::<String>::new());
    open(&mut world, "n1", &["192.0.2.1"], "80=80,443=443", "80=8080");
    assert_eq!(points(&world, "services", "first"), ["192.0.2.1 8080"]);
    assert!(world.events("PortTaken")[0].contains("kept for Ingresses"));
}

#[test]
fn a_pool_gives_each_service_an_address_of_its_own() {
    let pool = ["192.0.2.8/31", "2001:db8::/64"].map(str::to_owned).to_vec();
    let mut world = World::with(Config { load_balancer_pool: pool, ..Config::default() }, &["n1"]);
    world.create(service("a", json!({})));
    world.settle();
    world.create(service("b", json!({"loadBalancerIP": "192.0.2.9"})));
    world.create(service("c", json!({})));
    world.settle();
    let all = |world: &World| ["a", "b", "c"].map(|name| points(world, "services", name).concat().trim().to_owned());
    assert_eq!(all(&world), ["192.0.2.8", "192.0.2.9", ""]);
    assert!(!world.events("AllocationFailed").is_empty());
    world.delete("services", "default", "a", dhow_controllers::Propagation::Background);
    world.pass(60_000);
    assert_eq!(points(&world, "services", "c"), ["192.0.2.8 "]);
    for (policy, families, expected) in [
        ("PreferDualStack", &["IPv4", "IPv6"][..], &["192.0.2.8 ", "2001:db8::1 "][..]),
        ("SingleStack", &["IPv4"], &["192.0.2.8 "]),
    ] {
        world.edit("services", "c", |tree| {
            tree["spec"]["ipFamilyPolicy"] = policy.into();
            tree["spec"]["ipFamilies"] = json!(families);
        });
        world.settle();
        assert_eq!(points(&world, "services", "c"), expected, "{policy}");
    }
}

#[test]
fn an_address_is_free_when_its_service_is_gone() {
    let pool = vec!["192.0.2.8".to_owned()];
    let mut world = World::with(Config { load_balancer_pool: pool, ..Config::default() }, &["n1"]);
    let mut held = service("held", json!({}));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    world.create(held);
    world.settle();
    world.delete("services", "default", "held", dhow_controllers::Propagation::Background);
    world.create(service("next", json!({})));
    world.pass(60_000);
    let both = |world: &World| ["held", "next"].map(|name| points(world, "services", name));
    assert_eq!(both(&world), [vec!["192.0.2.8 ".to_owned()], vec![]]);
    world.edit("services", "held", |tree| drop(meta::remove(tree, "metadata.finalizers")));
    world.settle();
    assert_eq!(points(&world, "services", "next"), ["192.0.2.8 "]);
}
