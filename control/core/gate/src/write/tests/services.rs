//! Tests of allocating and claiming Service addresses and ports.

use super::*;
use std::net::IpAddr;

#[test]
fn services_get_addresses_and_ports() {
    let mut cluster = Cluster::new();
    let first = cluster.create("services", service("a", json!({"clusterIP": "10.43.0.7"}))).unwrap();
    assert_eq!(first["spec"]["clusterIPs"], json!(["10.43.0.7"]));
    let second = cluster.create("services", service("b", json!({"type": "NodePort"}))).unwrap();
    let ip: std::net::Ipv4Addr = meta::text(&second, "spec.clusterIP").parse().unwrap();
    assert_eq!(ip.octets()[..2], [10, 43]);
    let port = second["spec"]["ports"][0]["nodePort"].as_i64().unwrap();
    assert!((30000..=32767).contains(&port));
    let same = cluster.create("services", service("a", json!({"clusterIP": "10.43.0.7"})));
    assert_eq!(refusal(same), "409 AlreadyExists services \"a\" already exists");
    let headless = cluster.create("services", service("c", json!({"clusterIP": "None"}))).unwrap();
    assert_eq!(headless["spec"]["clusterIP"], "None");
    let external = json!({"type": "ExternalName", "externalName": "example.com"});
    let external = cluster.create("services", service("d", external)).unwrap();
    assert_eq!(meta::at(&external, "spec.clusterIP"), None);
    let node_port = |port: i64| json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
    for (spec, want) in [
        (
            json!({"clusterIP": "10.43.0.7"}),
            "422 Invalid Service \"e\" is invalid: spec.clusterIPs: Invalid value: [\"10.43.0.7\"]: failed to allocate \
             IP 10.43.0.7: provided IP is already allocated"
                .to_owned(),
        ),
        (
            json!({"clusterIP": "10.1.0.7"}),
            "422 Invalid Service \"e\" is invalid: spec.clusterIPs: Invalid value: [\"10.1.0.7\"]: failed to allocate \
             IP 10.1.0.7: the provided IP (10.1.0.7) is not in the valid range. The range of valid IPs is 10.43.0.0/16"
                .to_owned(),
        ),
        (
            node_port(port),
            format!(
                "422 Invalid Service \"e\" is invalid: spec.ports[0].nodePort: Invalid value: {port}: provided port is \
                 already allocated"
            ),
        ),
        (
            node_port(80),
            "422 Invalid Service \"e\" is invalid: spec.ports[0].nodePort: Invalid value: 80: provided port is not in \
             the valid range. The range of valid ports is 30000-32767"
                .to_owned(),
        ),
    ] {
        assert_eq!(refusal(cluster.create("services", service("e", spec))), want);
    }
    // What the server chose stays when a client leaves it out.
    let mut again = service("b", json!({"type": "NodePort"}));
    again["spec"]["selector"] = json!({"app": "b"});
    let updated = cluster.update("services", "b", again).unwrap();
    assert_eq!(updated["spec"]["clusterIP"], second["spec"]["clusterIP"]);
    assert_eq!(updated["spec"]["ports"], second["spec"]["ports"]);
    let narrowed = cluster.merge("services", "b", json!({"spec": {"type": "ClusterIP"}})).unwrap();
    assert_eq!(meta::at(&narrowed["spec"]["ports"][0], "nodePort"), None);
}

/// What is claimed, without what `kubernetes` would have.
fn claimed(cluster: &Cluster) -> Vec<String> {
    cluster
        .state
        .list(claims::CLAIMS, None)
        .map(|claim| claim.key.name.to_string())
        .filter(|name| name != claims::TURN)
        .collect()
}

#[test]
fn what_a_service_has_is_claimed_as_long_as_it_has_it() {
    let mut cluster = Cluster::new();
    let ports = json!([{"name": "a", "port": 80, "nodePort": 30001}, {"name": "b", "port": 81, "nodePort": 30002}]);
    let spec = json!({"clusterIP": "10.43.0.7", "type": "NodePort", "ports": ports});
    let first = cluster.create("services", service("a", spec)).unwrap();
    assert_eq!(claimed(&cluster), ["node-port-tcp-30001", "node-port-tcp-30002", "service-ip-10.43.0.7"]);
    let moved = json!([{"name": "a", "port": 80, "nodePort": 30001}, {"name": "b", "port": 81, "nodePort": 30003}]);
    cluster.merge("services", "a", json!({"spec": {"ports": moved}})).unwrap();
    assert_eq!(claimed(&cluster), ["node-port-tcp-30001", "node-port-tcp-30003", "service-ip-10.43.0.7"]);
    cluster.merge("services", "a", json!({"spec": {"type": "ClusterIP"}})).unwrap();
    assert_eq!(claimed(&cluster), ["service-ip-10.43.0.7"]);
    // A service of a time before there were claims gets its own with the next change of it, and goes without any.
    for op in crate::write::admission::network::service::release(&context(&cluster.state), service_kind(), &first) {
        cluster.index += 1;
        cluster.state.apply(cluster.index, &Txn::one(op)).unwrap();
    }
    assert!(claimed(&cluster).is_empty());
    cluster.merge("services", "a", json!({"metadata": {"labels": {"x": "1"}}})).unwrap();
    assert_eq!(claimed(&cluster), ["service-ip-10.43.0.7"]);
    cluster.delete("services", "a", &DeleteOptions::default()).unwrap();
    assert!(claimed(&cluster).is_empty());
}

fn service_kind() -> &'static Kind {
    Kinds::built_in().by_group_resource("services").unwrap()
}

#[test]
fn of_two_plans_for_one_address_the_state_takes_one() {
    let mut cluster = Cluster::new();
    let plan = |cluster: &Cluster, name: &str| {
        let tree = service(name, json!({"clusterIP": "10.43.0.7"}));
        super::create(&context(&cluster.state), service_kind(), "default", tree).unwrap().txn.unwrap()
    };
    let mut second = plan(&cluster, "b");
    let first = plan(&cluster, "a");
    cluster.state.apply(cluster.index + 1, &first).unwrap();
    let rejected = cluster.state.apply(cluster.index + 2, &second).unwrap_err();
    assert_eq!(rejected, Rejected::Exists { key: claims::claim_key("service-ip-10.43.0.7") });
    assert_eq!(rejection(service_kind(), &rejected).code, 409);
    // It is the claim that holds them apart.
    second.ops.truncate(1);
    cluster.state.apply(cluster.index + 3, &second).unwrap();
}

#[test]
fn a_second_address_comes_and_goes_with_the_policy() {
    let mut cluster = Cluster::new();
    let ips = |tree: &Tree| meta::list(tree, "spec.clusterIPs").len();
    let policy = |policy: &str| json!({"ipFamilyPolicy": policy});
    let refused = refusal(cluster.create("services", service("a", policy("RequireDualStack"))));
    assert!(
        refused.ends_with("\"RequireDualStack\": this cluster is not configured for dual-stack services"),
        "{refused}"
    );
    let refused = refusal(cluster.create("services", service("a", json!({"ipFamilies": ["IPv6"]}))));
    assert!(
        refused.ends_with("spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"),
        "{refused}"
    );
    assert_eq!(ips(&cluster.create("services", service("early", policy("PreferDualStack"))).unwrap()), 1);
    let ranges = json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.43.0.0/16", "fd00::/112"]}});
    cluster.create("servicecidrs.networking.k8s.io", ranges).unwrap();
    let label = json!({"metadata": {"labels": {"x": "1"}}});
    assert_eq!(ips(&cluster.merge("services", "early", label).unwrap()), 1, "nobody has asked for another one");

    let spec =
        json!({"clusterIP": "10.43.0.7", "clusterIPs": ["10.43.0.7", "fd00::7"], "ipFamilyPolicy": "PreferDualStack"});
    cluster.create("services", service("a", spec.clone())).unwrap();
    cluster.delete("services", "early", &DeleteOptions::default()).unwrap();
    assert_eq!(claimed(&cluster), ["service-ip-10.43.0.7", "service-ip-fd00::7"]);
    let single = cluster.merge("services", "a", json!({"spec": policy("SingleStack")})).unwrap();
    assert_eq!(
        (&single["spec"]["clusterIPs"], &single["spec"]["ipFamilies"]),
        (&json!(["10.43.0.7"]), &json!(["IPv4"]))
    );
    assert_eq!(claimed(&cluster), ["service-ip-10.43.0.7"]);
    let both = cluster.merge("services", "a", json!({"spec": policy("RequireDualStack")})).unwrap();
    let second: IpAddr = both["spec"]["clusterIPs"][1].as_str().unwrap().parse().unwrap();
    assert!(second.is_ipv6());
    assert_eq!(claimed(&cluster), ["service-ip-10.43.0.7".to_owned(), format!("service-ip-{second}")]);
    let taken = json!({"ipFamilies": ["IPv6"], "clusterIP": second.to_string()});
    let refused = refusal(cluster.create("services", service("b", taken)));
    assert!(refused.ends_with("provided IP is already allocated"), "{refused}");
    let other = cluster
        .create("services", service("b", json!({"ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "PreferDualStack"})));
    let other = other.unwrap();
    assert!(meta::text(&other, "spec.clusterIP").starts_with("fd00::") && ips(&other) == 2);
}

#[test]
fn a_load_balancer_that_stays_on_the_node_has_a_port_for_health_checks() {
    let mut cluster = Cluster::new();
    let local =
        json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "allocateLoadBalancerNodePorts": false});
    let port = |tree: &Tree| meta::int(tree, "spec.healthCheckNodePort").unwrap_or(0);
    let first = cluster.create("services", service("a", local.clone())).unwrap();
    assert!((30000..=32767).contains(&port(&first)));
    assert_eq!(port(&cluster.update("services", "a", service("a", local.clone())).unwrap()), port(&first), "it stays");
    let changed = json!({"spec": {"healthCheckNodePort": 31000}});
    let refused = refusal(cluster.merge("services", "a", changed));
    assert!(refused.ends_with("spec.healthCheckNodePort: Forbidden: field is immutable"), "{refused}");
    let same = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port(&first)}]});
    assert!(
        refusal(cluster.create("services", service("b", same.clone()))).ends_with("provided port is already allocated")
    );
    let wide = cluster.merge("services", "a", json!({"spec": {"externalTrafficPolicy": "Cluster"}})).unwrap();
    assert_eq!(port(&wide), 0);
    cluster.create("services", service("b", same)).unwrap();
}

/// Creates a Service in a namespace, which is created if necessary.
fn create_in(cluster: &mut Cluster, (namespace, name): (&str, &str), spec: Tree) -> Result<Tree, ApiError> {
    if cluster.get("namespaces", namespace).is_none() {
        cluster.create("namespaces", json!({"metadata": {"name": namespace}})).unwrap();
    }
    let mut tree = service(name, spec);
    meta::set_namespace(&mut tree, namespace);
    cluster.create("services", tree)
}

#[test]
fn external_ips_of_the_host_and_the_cluster_are_refused() {
    let mut cluster = Cluster::new();
    for (ip, expected) in [
        ("10.43.0.1", "may not be in the cluster's own range 10.43.0.0/16"),
        ("10.64.3.4", "may not be in the cluster's own range 10.64.0.0/10"),
        ("fd64::7", "may not be in the cluster's own range fd64::/96"),
        ("127.0.0.1", "may not be in the loopback range"),
        ("::1", "may not be in the loopback range"),
        ("0.0.0.0", "may not be unspecified"),
        ("169.254.7.7", "may not be in the link-local range"),
        ("fe80::1", "may not be in the link-local range"),
        ("224.0.0.1", "may not be a multicast address"),
        ("100.100.100.200", "metadata service"),
    ] {
        let refused = refusal(cluster.create("services", service("a", json!({"externalIPs": ["192.0.2.1", ip]}))));
        assert!(refused.contains("spec.externalIPs[1]: Invalid value") && refused.contains(expected), "{refused}");
    }
    let many: Vec<String> = (0..=4096).map(|n| format!("2001:db8::{n:x}")).collect();
    assert!(refusal(cluster.create("services", service("a", json!({"externalIPs": many})))).contains("exceed 4096"));
    let allowed = service("a", json!({"externalIPs": ["192.0.2.1"]}));
    let plan = super::create(&context(&cluster.state), service_kind(), "default", allowed).unwrap();
    assert_eq!(plan.warnings, ["spec.externalIPs is deprecated and may no longer be implemented in some clusters"]);
}

#[test]
fn a_stored_service_with_reserved_addresses_can_be_updated_and_deleted() {
    let mut cluster = Cluster::new();
    let mut stored = cluster.create("services", service("a", json!({}))).unwrap();
    stored["spec"]["externalIPs"] = json!(["127.0.0.1", "10.43.0.1"]);
    (stored["spec"]["clusterIP"], stored["spec"]["clusterIPs"]) = (json!("10.43.0.10"), json!(["10.43.0.10"]));
    cluster.store("services", "a", &stored);
    cluster.merge("services", "a", json!({"spec": {"type": "NodePort"}})).unwrap();
    let more = json!({"spec": {"externalIPs": ["127.0.0.1", "127.0.0.2"]}});
    assert!(refusal(cluster.merge("services", "a", more)).contains("spec.externalIPs[1]"));
    cluster.delete("services", "a", &DeleteOptions::default()).unwrap();
}

#[test]
fn namespaces_share_an_external_ip_only_on_different_ports() {
    let mut cluster = Cluster::new();
    let on = |port: u16| json!({"externalIPs": ["192.0.2.1"], "ports": [{"port": port}]});
    create_in(&mut cluster, ("team", "web"), on(80)).unwrap();
    create_in(&mut cluster, ("team", "next"), on(80)).unwrap();
    let taken = "a Service in another namespace uses its port 80/TCP";
    assert!(refusal(create_in(&mut cluster, ("default", "a"), on(80))).ends_with(taken));
    create_in(&mut cluster, ("default", "a"), on(81)).unwrap();
    assert!(refusal(cluster.merge("services", "a", json!({"spec": on(80)}))).ends_with(taken));
    cluster.merge("namespaces", "team", json!({"metadata": {"labels": {"dhow.dev/isolation": "strict"}}})).unwrap();
    assert!(refusal(create_in(&mut cluster, ("default", "b"), on(82))).ends_with("dhow.dev/isolation=strict"));
    cluster.merge("services", "a", json!({"metadata": {"labels": {"x": "1"}}})).unwrap();
}

#[test]
fn a_load_balancer_on_the_nodes_keeps_its_ports() {
    let mut cluster = Cluster::new();
    let mut stored = cluster.create("services", service("a", json!({"ports": [{"port": 25}]}))).unwrap();
    let point = json!({"ip": "192.0.2.1", "ipMode": "Proxy", "ports": [{"port": 8025, "protocol": "TCP"}]});
    stored["status"] = json!({"loadBalancer": {"ingress": [point]}});
    cluster.store("services", "a", &stored);
    for (port, is_allowed) in [(25, false), (8025, false), (26, true)] {
        let spec = json!({"externalIPs": ["192.0.2.1"], "ports": [{"port": port}]});
        let is_taken =
            create_in(&mut cluster, ("team", "b"), spec).err().map(|error| error.message.contains("uses its port"));
        assert_eq!(is_taken, (!is_allowed).then_some(true), "{port}");
    }
}

#[test]
fn the_addresses_of_the_api_and_of_dns_are_reserved() {
    let mut cluster = Cluster::new();
    for (name, ip, is_allowed) in [
        (("team", "kube-dns"), "10.43.0.10", false),
        (("kube-system", "dns"), "10.43.0.10", true),
        (("team", "kubernetes"), "10.43.0.1", false),
        (("default", "kubernetes"), "10.43.0.1", true),
    ] {
        let created = create_in(&mut cluster, name, json!({"clusterIP": ip}));
        let is_reserved = created.err().map(|error| error.message.contains("is reserved"));
        assert_eq!(is_reserved, (!is_allowed).then_some(true), "{name:?}");
    }
}

#[test]
fn the_protocols_of_one_port_share_a_node_port() {
    let mut cluster = Cluster::new();
    let mut node_ports = |name: &str, asked: [i64; 3]| {
        let ports = json!([
            {"name": "t", "port": 53, "nodePort": asked[0]},
            {"name": "o", "port": 80, "nodePort": asked[1]},
            {"name": "u", "port": 53, "nodePort": asked[2], "protocol": "UDP"},
        ]);
        let created = cluster.create("services", service(name, json!({"type": "NodePort", "ports": ports}))).unwrap();
        [0, 1, 2].map(|at| created["spec"]["ports"][at]["nodePort"].as_i64().unwrap())
    };
    assert_eq!(node_ports("a", [0, 30080, 30053]), [30053, 30080, 30053]);
    assert_eq!(node_ports("b", [30001, 30002, 30003]), [30001, 30002, 30003]);
    let [tcp, other, udp] = node_ports("c", [0; 3]);
    assert!(tcp == udp && tcp != other, "{tcp} {other} {udp}");
}
