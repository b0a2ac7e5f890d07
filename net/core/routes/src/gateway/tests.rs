//! Table tests of Gateways and routes: request routing and reported statuses.

use crate::gateway::{AssumeResolved, ClusterLookup};
use crate::gateway::{GATEWAY_CONTROLLER, Gateways, RouteKind};
use crate::{Frontend, Kind, ObjectName, Objects, Owners, PortRef, Source, Table, Target};
use dhow_api::Tree;
use dhow_net_types::Proto;
use http::{HeaderMap, HeaderName, Method};
use serde_json::json;

fn class() -> Tree {
    json!({"metadata": {"name": "dhow"}, "spec": {"controllerName": GATEWAY_CONTROLLER}})
}

fn gateway(listeners: Tree) -> Tree {
    json!({"metadata": {"namespace": "a", "name": "g"}, "spec": {"gatewayClassName": "dhow", "listeners": listeners}})
}

fn route(namespace: &str, spec: Tree) -> Tree {
    let mut tree = json!({"metadata": {"namespace": namespace, "name": "r"}, "spec": spec});
    tree["spec"]["parentRefs"] = json!([{"name": "g", "namespace": "a"}]);
    tree
}

fn to(service: &str) -> Tree {
    json!([{"name": service, "port": 80}])
}

fn table(listeners: Tree, rules: Tree) -> Table {
    let mut objects = Objects::default();
    objects.put(Kind::GatewayClass, &class());
    objects.put(Kind::Gateway, &gateway(listeners));
    objects.put(Kind::Route(RouteKind::Http), &route("a", json!({ "rules": rules })));
    objects.build(&AssumeResolved).table
}

fn answer(table: &Table, port: u16, url: &str, with: &[(&str, &str)]) -> String {
    let headers: HeaderMap =
        with.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect();
    let (method, url) = url.split_once(' ').unwrap_or(("GET", url));
    let (host, path) = url.split_at(url.find('/').unwrap());
    let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let target = Target { host, path, query, method: &method, headers: &headers };
    let Some(rule) = table.listeners.get(&Frontend::tcp(port)).and_then(|listener| listener.find(&target)) else {
        return "nobody".to_owned();
    };
    let path = rule.policy.path.apply(&rule.path, path).map_or_else(String::new, |path| format!(" {path}"));
    rule.choose(&headers, 0)
        .map_or("refused".to_owned(), |one| format!("{}{path}", table.upstreams[one.upstream].service.name))
}

#[test]
fn matches_have_the_order_of_the_specification() {
    let path = |kind: &str, value: &str| json!({"type": kind, "value": value});
    let rules = json!([
        {"backendRefs": to("rest")},
        {"matches": [{"path": path("PathPrefix", "/v2")}], "backendRefs": to("v2")},
        {"matches": [{"path": path("PathPrefix", "/v2"), "headers": [{"name": "Version", "value": "two"}]}],
            "backendRefs": to("header")},
        {"matches": [{"path": path("PathPrefix", "/v2"), "method": "POST"}], "backendRefs": to("post")},
        {"matches": [{"path": path("Exact", "/v2/x")}, {"path": path("RegularExpression", "/n/[0-9]+")}],
            "backendRefs": to("exact")},
        {"matches": [{"queryParams": [{"name": "animal", "value": "big whale"}]}], "backendRefs": to("whale")},
        {"matches": [{"path": path("PathPrefix", "/old")}], "backendRefs": to("moved"), "filters": [{"type": "URLRewrite",
            "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/new"}}}]},
    ]);
    let table = table(json!([{"name": "web", "port": 80, "protocol": "HTTP"}]), rules);
    for (url, with, expected) in [
        ("x/", &[][..], "rest"),
        ("x/v2", &[], "v2"),
        ("x/v2/y", &[("version", "two")], "header"),
        ("POST x/v2/y", &[("version", "two")], "post"),
        ("x/v2/x", &[("version", "two")], "exact"),
        ("x/n/12", &[], "exact"),
        ("x/n/12/3", &[], "rest"),
        ("x/?animal=big+whale", &[], "whale"),
        ("x/?animal=small", &[], "rest"),
        ("x/old", &[], "moved /new"),
        ("x/old/a/b", &[], "moved /new/a/b"),
    ] {
        assert_eq!(answer(&table, 80, url, with), expected, "{url} {with:?}");
    }
}

#[test]
fn a_route_says_which_requests_are_sent_again() {
    for (retry, expected) in [
        (json!(null), None),
        (json!({}), Some((vec![], 1, 25))),
        (json!({"codes": [500, 503], "attempts": 2, "backoff": "100ms"}), Some((vec![500..=500, 503..=503], 2, 100))),
    ] {
        let rules = json!([{"backendRefs": to("s"), "retry": retry}]);
        let table = table(json!([{"name": "web", "port": 80, "protocol": "HTTP"}]), rules);
        let (method, headers) = (Method::GET, HeaderMap::new());
        let target = Target { host: "x", path: "/", query: None, method: &method, headers: &headers };
        let rule = table.listeners[&Frontend::tcp(80)].find(&target).unwrap().policy.retry.clone();
        assert!(rule.iter().all(|rule| rule.after_break && rule.after_silence));
        assert_eq!(rule.map(|rule| (rule.statuses, rule.retries_max, rule.backoff_ms)), expected, "{retry}");
    }
}

struct Few;

impl ClusterLookup for Few {
    fn has_port(&self, service: &ObjectName, _: Option<&PortRef>, _: Proto) -> bool {
        &*service.name != "gone"
    }

    fn has_key(&self, secret: &ObjectName) -> bool {
        &*secret.name != "gone"
    }

    fn has_authority(&self, source: &Source) -> bool {
        &*source.name.name != "gone"
    }
}

/// The conditions that do not hold, as `Type=Reason`.
fn bad(conditions: &[super::Condition]) -> String {
    let bad = conditions.iter().filter(|one| one.holds == (one.kind == "Conflicted"));
    bad.map(|one| format!("{}={}", one.kind, one.reason)).collect::<Vec<_>>().join(" ")
}

#[test]
fn listeners_are_told_what_is_wrong_with_them() {
    let key = |name: &str, namespace: &str| json!({"certificateRefs": [{"name": name, "namespace": namespace}]});
    for (listeners, expected) in [
        (json!([{"name": "a", "port": 80, "protocol": "HTTP"}]), vec![""]),
        (
            json!([{"name": "a", "port": 80, "protocol": "SCTP"}]),
            vec!["Accepted=UnsupportedProtocol Programmed=Invalid"],
        ),
        (json!([{"name": "a", "port": 443, "protocol": "HTTPS", "tls": key("k", "a")}]), vec![""]),
        (
            json!([{"name": "a", "port": 443, "protocol": "HTTPS", "tls": key("gone", "a")}]),
            vec!["Programmed=Invalid ResolvedRefs=InvalidCertificateRef"],
        ),
        (
            json!([{"name": "a", "port": 443, "protocol": "HTTPS", "tls": key("k", "b")}]),
            vec!["Programmed=Invalid ResolvedRefs=RefNotPermitted"],
        ),
        (
            json!([{"name": "a", "port": 80, "protocol": "HTTP", "allowedRoutes": {"kinds": [{"kind": "TCPRoute"}]}}]),
            vec!["ResolvedRefs=InvalidRouteKinds"],
        ),
        (
            json!([{"name": "a", "port": 80, "protocol": "HTTP"}, {"name": "b", "port": 80, "protocol": "HTTP"}]),
            vec!["Accepted=HostnameConflict Programmed=HostnameConflict Conflicted=HostnameConflict"; 2],
        ),
        (
            json!([{"name": "a", "port": 80, "protocol": "HTTP", "hostname": "a.x"},
                {"name": "b", "port": 80, "protocol": "HTTP", "hostname": "b.x"}]),
            vec![""; 2],
        ),
        (json!([{"name": "a", "port": 443, "protocol": "HTTP"}]), vec!["Accepted=PortUnavailable Programmed=Invalid"]),
    ] {
        let mut gateways = Gateways::default();
        gateways.put(Kind::GatewayClass, &class());
        gateways.put(Kind::Gateway, &gateway(listeners.clone()));
        let (_, _, status) = gateways.resolve(&Few, &Owners::default()).statuses.gateways.remove(0);
        let found: Vec<String> = status.listeners.iter().map(|listener| bad(&listener.conditions)).collect();
        assert_eq!(found, expected, "{listeners}");
    }
}

#[test]
fn closed_parts_and_taken_hosts_are_in_the_status() {
    let tls = json!({"certificateRefs": [{"name": "k"}]});
    let listener = |host: &str| json!({"name": host, "port": 443, "protocol": "HTTPS", "hostname": host, "tls": tls});
    let mut tree = gateway(json!([listener("own.test"), listener("theirs.test"), listener("strict.test")]));
    tree["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:00Z");
    tree["spec"]["listeners"][0]["tls"]["frontendValidation"] = json!({});
    let older = |namespace: &str| {
        let spec = json!({"rules": [{"host": format!("{namespace}.test")}]});
        crate::Ingress::read(&json!({"metadata": {"namespace": namespace, "name": "i"}, "spec": spec})).host_claims
    };
    let owners = Owners::new(&[older("theirs"), older("strict")].concat(), |namespace| namespace == "strict");
    let rules = json!([{"backendRefs": to("s")}, {"filters": [{"type": "ExtensionRef"}]}]);
    let mut gateways = Gateways::default();
    gateways.put(Kind::GatewayClass, &class());
    gateways.put(Kind::Gateway, &tree);
    gateways.put(Kind::Route(RouteKind::Http), &route("a", json!({"hostnames": ["theirs.test"], "rules": rules})));
    gateways.put(Kind::Route(RouteKind::Grpc), &route("a", json!({"hostnames": ["strict.test"], "rules": rules})));
    let statuses = gateways.resolve(&Few, &owners).statuses;
    let listeners: Vec<String> = statuses.gateways[0].2.listeners.iter().map(|one| bad(&one.conditions)).collect();
    let expected = [
        "Accepted=NoValidCACertificate Programmed=Invalid",
        "ResolvedRefs=RefNotPermitted",
        "Accepted=HostnameConflict Programmed=HostnameConflict Conflicted=HostnameConflict",
    ];
    assert_eq!(listeners, expected);
    let [shared, taken] = [0, 1].map(|at| &statuses.routes[at].2[0].conditions);
    assert_eq!((&*bad(shared), shared[2].kind), ("", "PartiallyInvalid"));
    assert_eq!(bad(taken), "Accepted=HostTaken");
}

#[test]
fn routes_are_told_where_they_attach() {
    let listeners = json!([
        {"name": "own", "port": 80, "protocol": "HTTP", "hostname": "*.a.x"},
        {"name": "all", "port": 8080, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}},
        {"name": "some", "port": 8081, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "Selector",
            "selector": {"matchLabels": {"team": "c"}}}}},
    ]);
    let rules = |service: &str| json!([{"backendRefs": to(service)}]);
    let foreign = json!([{"backendRefs": [{"name": "s", "namespace": "d", "port": 80}]}]);
    let granted = json!([{"backendRefs": [{"name": "s", "namespace": "e", "port": 80}]}]);
    for (namespace, parent, spec, expected) in [
        ("a", json!({}), json!({"rules": rules("s")}), ""),
        ("a", json!({"sectionName": "none"}), json!({"rules": rules("s")}), "Accepted=NoMatchingParent"),
        ("a", json!({"port": 81}), json!({"rules": rules("s")}), "Accepted=NoMatchingParent"),
        ("b", json!({"sectionName": "own"}), json!({"rules": rules("s")}), "Accepted=NotAllowedByListeners"),
        ("b", json!({"sectionName": "all"}), json!({"rules": rules("s")}), ""),
        ("b", json!({"sectionName": "some"}), json!({"rules": rules("s")}), "Accepted=NotAllowedByListeners"),
        ("c", json!({"sectionName": "some"}), json!({"rules": rules("s")}), ""),
        (
            "a",
            json!({"sectionName": "own"}),
            json!({"hostnames": ["b.x"], "rules": rules("s")}),
            "Accepted=NoMatchingListenerHostname",
        ),
        ("a", json!({}), json!({"rules": rules("gone")}), "ResolvedRefs=BackendNotFound"),
        ("a", json!({}), json!({"rules": foreign}), "ResolvedRefs=RefNotPermitted"),
        ("a", json!({}), json!({"rules": granted}), ""),
        (
            "a",
            json!({}),
            json!({"rules": [{"filters": [{"type": "ExtensionRef"}], "backendRefs": to("s")}]}),
            "Accepted=UnsupportedValue",
        ),
    ] {
        let mut gateways = Gateways::default();
        gateways.put(Kind::GatewayClass, &class());
        gateways.put(Kind::Gateway, &gateway(listeners.clone()));
        gateways.put(Kind::Namespace, &json!({"metadata": {"name": "c", "labels": {"team": "c"}}}));
        gateways.put(
            Kind::ReferenceGrant,
            &json!({"metadata": {"namespace": "e", "name": "grant"}, "spec": {
            "from": [{"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "a"}],
            "to": [{"group": "", "kind": "Service"}]}}),
        );
        let mut route = route(namespace, spec.clone());
        for (field, value) in parent.as_object().unwrap() {
            route["spec"]["parentRefs"][0][field] = value.clone();
        }
        gateways.put(Kind::Route(RouteKind::Http), &route);
        let (_, _, parents) = gateways.resolve(&Few, &Owners::default()).statuses.routes.remove(0);
        assert_eq!(bad(&parents[0].conditions), expected, "{namespace} {parent} {spec}");
    }
}

#[test]
fn a_listener_set_adds_listeners_where_the_gateway_allows_it() {
    let listener =
        |protocol: &str, host: &str| json!({"name": "l", "port": 80, "protocol": protocol, "hostname": host});
    let conflict = |reason: &str| format!("Accepted={reason} Programmed={reason} Conflicted={reason}");
    for (from, own, of_set, of_listener, answer_of_set) in [
        ("Same", listener("HTTP", "set.x"), "", String::new(), "s"),
        ("None", listener("HTTP", "set.x"), "Accepted=NotAllowed Programmed=NotAllowed", String::new(), "nobody"),
        (
            "All",
            listener("HTTP", "own.x"),
            "Accepted=ListenersNotValid Programmed=ListenersNotValid",
            conflict("HostnameConflict"),
            "nobody",
        ),
        (
            "All",
            listener("TCP", ""),
            "Accepted=ListenersNotValid Programmed=ListenersNotValid",
            conflict("ProtocolConflict"),
            "nobody",
        ),
    ] {
        let mut objects = Objects::default();
        let mut parent = gateway(json!([listener("HTTP", "own.x")]));
        parent["spec"]["allowedListeners"] = json!({"namespaces": {"from": from}});
        let set = json!({"metadata": {"namespace": "a", "name": "g"}, "spec": {"parentRef": {"name": "g"}, "listeners": [own]}});
        let mut route = route("a", json!({"rules": [{"backendRefs": to("s")}]}));
        route["spec"]["parentRefs"][0]["kind"] = json!("ListenerSet");
        for (kind, tree) in [
            (Kind::GatewayClass, class()),
            (Kind::Gateway, parent),
            (Kind::ListenerSet, set),
            (Kind::Route(RouteKind::Http), route),
        ] {
            objects.put(kind, &tree);
        }
        let statuses = objects.gateways.resolve(&Few, &Owners::default()).statuses.gateways;
        let (parent, set) = (&statuses[0].2, &statuses[1].2);
        assert_eq!(
            (&*bad(&parent.conditions), parent.sets),
            ("", Some(usize::from(of_set.is_empty()))),
            "{from} {own}"
        );
        assert_eq!(bad(&set.conditions), of_set, "{from} {own}");
        assert_eq!(set.listeners.first().map(|one| bad(&one.conditions)).unwrap_or_default(), of_listener);
        let table = objects.build(&Few).table;
        assert_eq!(
            ["set.x/", "own.x/"].map(|url| answer(&table, 80, url, &[])),
            [answer_of_set, "nobody"],
            "{from} {own}"
        );
    }
}

#[test]
fn the_oldest_backend_tls_policy_of_a_port_applies() {
    let mut objects = Objects::default();
    objects.put(Kind::GatewayClass, &class());
    objects.put(Kind::Gateway, &gateway(json!([{"name": "web", "port": 80, "protocol": "HTTP"}])));
    objects.put(Kind::Route(RouteKind::Http), &route("a", json!({"rules": [{"backendRefs": to("s")}]})));
    let policies = [("a", "", "ca"), ("b", "", "ca"), ("c", "https", "gone")];
    for (name, port, authority) in policies {
        let validation = json!({"hostname": name, "caCertificateRefs": [{"kind": "ConfigMap", "name": authority}]});
        let spec =
            json!({"targetRefs": [{"kind": "Service", "name": "s", "sectionName": port}], "validation": validation});
        objects.put(Kind::BackendTlsPolicy, &json!({"metadata": {"namespace": "a", "name": name}, "spec": spec}));
    }
    let statuses = objects.gateways.resolve(&Few, &Owners::default()).statuses.policies;
    let found: Vec<String> = statuses.iter().map(|(_, ancestors)| bad(&ancestors[0].conditions)).collect();
    assert_eq!(
        found,
        ["", "Accepted=Conflicted", "Accepted=NoValidCACertificate ResolvedRefs=InvalidCACertificateRef"]
    );
    let tls = &objects.build(&Few).table.upstreams[0].tls;
    assert_eq!(["http", "https"].map(|port| &*tls.check(port).unwrap().name), ["a", "c"]);
}

#[test]
fn parts_of_a_rule_are_honoured_or_close_it() {
    let rewrite =
        json!([{"name": "s", "port": 80, "filters": [{"type": "URLRewrite", "urlRewrite": {"hostname": "x"}}]}]);
    let permanent = json!({"sessionName": "s", "absoluteTimeout": "1h", "cookieConfig": {"lifetimeType": "Permanent"}});
    for (rule, expected) in [
        (json!({"backendRefs": rewrite}), "closed"),
        (json!({"sessionPersistence": {"type": "Header"}}), "closed"),
        (json!({"sessionPersistence": {"absoluteTimeout": "1h"}}), "closed"),
        (json!({"sessionPersistence": permanent}), "s Path=/; Max-Age=3600; HttpOnly"),
        (json!({"timeouts": {"request": "0s"}}), "8760 h"),
    ] {
        let table = table(json!([{"name": "web", "port": 80, "protocol": "HTTP"}]), json!([rule]));
        let target = Target { host: "x", path: "/", query: None, method: &Method::GET, headers: &HeaderMap::new() };
        let found = table.listeners[&Frontend::tcp(80)].find(&target).unwrap();
        let shown = match (&found.affinity, found.policy.total_ms) {
            _ if found.policy.refusal.is_some() => "closed".to_owned(),
            (Some(affinity), _) => format!("{} {}", affinity.cookie, affinity.attributes),
            (None, total) => format!("{} h", total.unwrap() / 3_600_000),
        };
        assert_eq!(shown, expected, "{rule}");
    }
}

#[test]
fn a_route_of_a_service_without_a_port_takes_only_http_ports() {
    let service = dhow_net_types::ServiceId::new("a", "s");
    for (parent_port, port, port_name, app_protocol, expected) in [
        (None, 80, "", None, true),
        (None, 443, "", None, false),
        (None, 9000, "tcp-store", None, false),
        (None, 9000, "tcp-store", Some("kubernetes.io/h2c"), true),
        (None, 5432, "", Some("postgresql"), false),
        (Some(9000), 9000, "tcp-store", None, true),
        (Some(9000), 80, "", None, false),
    ] {
        let (mut objects, mut route) = (Objects::default(), route("a", json!({"rules": [{"backendRefs": to("s")}]})));
        route["spec"]["parentRefs"] = json!([{"group": "", "kind": "Service", "name": "s", "port": parent_port}]);
        objects.put(Kind::Route(RouteKind::Http), &route);
        let call = crate::MeshCall { namespace: "b", service: &service, port, port_name, app_protocol };
        let scopes = objects.build_mesh(&AssumeResolved).table.mesh_scopes(&call);
        assert_eq!(!scopes.is_empty(), expected, "{parent_port:?} {call:?}");
    }
}

#[test]
fn gateways_share_a_port_of_the_nodes_only_where_their_traffic_can_be_told_apart() {
    let guarded = json!({"frontend": {"default": {"validation": {"caCertificateRefs": [{"name": "ca"}]}}}});
    for (first, namespace, second, tls, is_refused, expected) in [
        ("HTTP", "b", "HTTP", &Tree::Null, false, ""),
        ("TCP", "b", "UDP", &Tree::Null, false, ""),
        ("TCP", "a", "TCP", &Tree::Null, false, ""),
        ("TCP", "b", "TCP", &Tree::Null, true, "Accepted=PortUnavailable"),
        ("HTTPS", "b", "TCP", &Tree::Null, true, "Accepted=PortUnavailable"),
        ("HTTPS", "a", "HTTPS", &guarded, false, "Accepted=HostnameConflict"),
    ] {
        let listeners = |protocol: &str| {
            let keys = (protocol == "HTTPS").then(|| json!({"certificateRefs": [{"name": "k"}]}));
            json!([{"name": "l", "port": 9000, "protocol": protocol, "tls": keys}])
        };
        let (older, mut newer) = (gateway(listeners(first)), gateway(listeners(second)));
        (newer["metadata"], newer["spec"]["tls"]) = (json!({"namespace": namespace, "name": "h"}), tls.clone());
        let mut objects = Objects::default();
        objects.put(Kind::GatewayClass, &class());
        objects.put(Kind::Gateway, &older);
        for written in [&newer, &older] {
            let problems = objects.review(Kind::Gateway, written);
            assert_eq!(problems.iter().any(|problem| problem.is_refusal), is_refused, "{first} {namespace} {second}");
        }
        let statuses = objects.gateways.resolve(&Few, &Owners::default()).statuses.gateways;
        assert_eq!(bad(&statuses[1].2.listeners[0].conditions[..1]), expected, "{first} {namespace} {second}");
    }
}

#[test]
fn a_listener_set_cannot_take_the_port_of_another_namespace() {
    let tcp = |port: u16| json!([{"name": "l", "port": port, "protocol": "TCP"}]);
    let mut own = gateway(tcp(9001));
    own["metadata"]["namespace"] = json!("b");
    let spec = json!({"parentRef": {"name": "g"}, "listeners": tcp(9000)});
    let set = json!({"metadata": {"namespace": "b", "name": "s"}, "spec": spec});
    let mut objects = Objects::default();
    objects.put(Kind::GatewayClass, &class());
    objects.put(Kind::Gateway, &gateway(tcp(9000)));
    let mut is_refused = |kind, tree: &Tree| objects.review(kind, tree).iter().any(|problem| problem.is_refusal);
    assert!(!is_refused(Kind::Gateway, &own));
    assert!(is_refused(Kind::ListenerSet, &set));
    for allowed in [json!({"from": "Same"}), json!({"from": "Selector", "selector": {"matchLabels": {"x": "y"}}})] {
        own["spec"]["allowedListeners"] = json!({"namespaces": allowed});
        assert!(is_refused(Kind::Gateway, &own), "{allowed}");
    }
}
