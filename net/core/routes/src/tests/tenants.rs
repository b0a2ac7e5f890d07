//! Table tests of guards, budgets and the owners of hosts, in a cluster that several namespaces share.

use crate::gateway::{AssumeResolved, RouteKind};
use crate::{Frontend, Kind, Objects, Table, Target};
use dhow_api::{Tree, meta};
use http::{HeaderMap, Method};
use serde_json::json;

pub(super) type Object = (Kind, Tree);

/// An Ingress for `host/path` whose Service has the name of its namespace.
pub(super) fn ingress(namespace: &str, url: &str, annotations: &[(&str, &str)]) -> Object {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let backend = json!({"service": {"name": namespace, "port": {"number": 80}}});
    let rule = json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}});
    let mut tree = json!({"metadata": {"namespace": namespace}, "spec": {"ingressClassName": "dhow", "rules": [rule]}});
    for (name, value) in annotations {
        let prefix = if name.contains('/') { "" } else { "nginx.ingress.kubernetes.io/" };
        meta::set_annotation(&mut tree, &format!("{prefix}{name}"), value);
    }
    (Kind::Ingress, tree)
}

pub(super) fn with_tls((kind, mut tree): Object, hosts: &[&str]) -> Object {
    tree["spec"]["tls"] = json!([{"hosts": hosts, "secretName": "key"}]);
    (kind, tree)
}

/// A Gateway named `g` with one listener on port 443 that admits all routes.
pub(super) fn gateway(namespace: &str, protocol: &str, host: &str) -> Object {
    let tls =
        if protocol == "TLS" { json!({"mode": "Passthrough"}) } else { json!({"certificateRefs": [{"name": "key"}]}) };
    let listener = json!({"name": "l", "port": 443, "protocol": protocol, "hostname": host, "tls": tls,
        "allowedRoutes": {"namespaces": {"from": "All"}}});
    let spec = json!({"gatewayClassName": "dhow", "listeners": [listener]});
    (Kind::Gateway, json!({"metadata": {"namespace": namespace, "name": "g"}, "spec": spec}))
}

pub(super) fn route(namespace: &str, parent: &str, url: &str) -> Object {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let rule = json!({"matches": [{"path": {"value": path}}], "backendRefs": [{"name": namespace, "port": 80}]});
    let hosts: Vec<&str> = [host].into_iter().filter(|host| !host.is_empty()).collect();
    let spec = json!({"parentRefs": [{"name": "g", "namespace": parent}], "hostnames": hosts, "rules": [rule]});
    (Kind::Route(RouteKind::Http), json!({"metadata": {"namespace": namespace}, "spec": spec}))
}

pub(super) fn with((kind, mut tree): Object, pointer: &str, field: &str, value: Tree) -> Object {
    tree.pointer_mut(pointer).unwrap()[field] = value;
    (kind, tree)
}

/// The objects are created in their order. The namespace `strict` is strictly isolated.
pub(super) fn table(all: &[Object]) -> Table {
    let mut objects = Objects::default();
    objects.put(Kind::IngressClass, &json!({"metadata": {"name": "dhow"}, "spec": {"controller": crate::CONTROLLER}}));
    let class = json!({"metadata": {"name": "dhow"}, "spec": {"controllerName": "dhow.dev/gateway"}});
    objects.put(Kind::GatewayClass, &class);
    objects.put(Kind::Namespace, &json!({"metadata": {"name": "strict", "labels": {"dhow.dev/isolation": "strict"}}}));
    for (at, (kind, tree)) in all.iter().enumerate() {
        let mut tree = tree.clone();
        meta::set_default(&mut tree, "metadata.name", format!("o{}", all.len() - at));
        meta::set(&mut tree, "metadata.creationTimestamp", format!("2026-01-01T00:00:{at:02}Z"));
        objects.put(*kind, &tree);
    }
    objects.build(&AssumeResolved).table
}

pub(super) fn answer(table: &Table, url: &str) -> String {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let headers = HeaderMap::new();
    let target = Target { host, path, query: None, method: &Method::GET, headers: &headers };
    let Some(rule) = table.listeners[&Frontend::tcp(443)].find(&target) else { return "nobody".to_owned() };
    match rule.policy.refusal {
        Some(refusal) => format!("{refusal:?}"),
        None if rule.policy.redirect.is_some() => "redirect".to_owned(),
        None if rule.policy.client_check.as_ref().is_some_and(|check| check.mode == crate::ClientMode::Required) => {
            "Verified".to_owned()
        }
        None => table.upstreams[rule.choose(&headers, 0).unwrap().upstream].service.name.to_string(),
    }
}

#[test]
fn an_annotation_that_cannot_be_enforced_closes_its_routes() {
    // The answers for its own path, and for that of another Ingress with the same host.
    for (annotations, own, other) in [
        (&[("auth-url", "sso/check")][..], "Closed", "a"),
        (&[("auth-anything", "x")], "Closed", "a"),
        (&[("configuration-snippet", "deny all;")], "Closed", "a"),
        (&[("enable-modsecurity", "true")], "Closed", "a"),
        (&[("proxy-ssl-verify", "on")], "Closed", "a"),
        (&[("denylist-source-range", "10.0.0.0/8,192.0.2.0/33")], "Closed", "a"),
        (&[("auth-tls-verify-client", "on")], "Closed", "Closed"),
        (&[("auth-tls-secret", "a/ca")], "Verified", "Verified"),
        (&[("auth-tls-secret", "b/ca")], "Closed", "Closed"),
        (&[("auth-tls-secret", "a/ca"), ("auth-tls-match-cn", "CN=ann")], "Closed", "Closed"),
        (&[("auth-tls-secret", "a/ca"), ("auth-tls-verify-client", "yes")], "Closed", "Closed"),
        (&[("auth-tls-secret", ""), ("auth-tls-verify-client", ""), ("proxy-ssl-secret", "")], "a", "a"),
        (&[("auth-tls-secret", "b/ca"), ("auth-tls-verify-client", "off")], "a", "a"),
        (&[("proxy-ssl-verify", "false"), ("proxy-ssl-name", "$host")], "a", "a"),
        (&[("auth-response-headers", "X-User")], "Closed", "a"),
        (&[("enable-global-auth", "true")], "Closed", "a"),
        (&[("enable-global-auth", "false")], "a", "a"),
        (&[("server-snippet", "deny all;")], "Closed", "Closed"),
        (&[("auth-tls-secret", "a/ca"), ("auth-tls-verify-client", "off")], "a", "a"),
        (&[("auth-url", ""), ("proxy-ssl-verify", "off"), ("enable-modsecurity", "false")], "a", "a"),
        (&[("limit-rps", "5")], "a", "a"),
    ] {
        let table =
            table(&[ingress("a", "x.y/", &[]), ingress("a", "x.y/admin", annotations), ingress("b", "x.y/b", &[])]);
        let answers = ["x.y/admin", "x.y/", "x.y/b"].map(|url| answer(&table, url));
        assert_eq!(answers, [own, other, "b"], "{annotations:?}");
    }
}

#[test]
fn a_guarded_path_with_an_unusable_pattern_does_not_fall_through() {
    for pattern in ["/admin/(?!public)", "/admin/(a{400}){400}"] {
        for (guard, expected) in [(("whitelist-source-range", "10.0.0.0/8"), "Closed"), (("ssl-redirect", "true"), "b")]
        {
            let guarded = ingress("a", &format!("x.y{pattern}"), &[("use-regex", "true"), guard]);
            let table = table(&[ingress("b", "x.y/", &[]), guarded]);
            assert_eq!([answer(&table, "x.y/ADMIN/x"), answer(&table, "x.y/x")], [expected, "b"], "{pattern}");
        }
    }
}

#[test]
fn a_rule_or_listener_that_cannot_be_enforced_is_closed() {
    let (open, other) = (gateway("a", "HTTPS", ""), route("b", "a", "x.y/"));
    let header = |value: &str| {
        let set = json!([{"name": "x-user", "value": value}]);
        json!([{"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": set}}])
    };
    for (pointer, field, value, expected) in [
        ("/spec/rules/0", "filters", json!([{"type": "ExtensionRef"}]), "Closed"),
        ("/spec/rules/0", "filters", json!([{"type": "ExternalAuth"}]), "Closed"),
        ("/spec/rules/0/backendRefs/0", "filters", json!([{"type": "ExtensionRef"}]), "Closed"),
        ("/spec/rules/0", "filters", header("a\nb"), "Closed"),
        ("/spec/rules/0", "filters", header("guest"), "a"),
        ("/spec/rules/0/matches/0", "path", json!({"type": "RegularExpression", "value": "/admin(?!x)"}), "Closed"),
    ] {
        let (kind, mut tree) = with(route("a", "a", "x.y/admin"), pointer, field, value.clone());
        let second = route("a", "a", "x.y/shop").1["spec"]["rules"][0].clone();
        tree["spec"]["rules"].as_array_mut().unwrap().push(second);
        let table = table(&[open.clone(), other.clone(), (kind, tree)]);
        assert_eq!(["x.y/admin", "x.y/shop", "x.y/"].map(|url| answer(&table, url)), [expected, "a", "b"], "{value}");
    }
    let validation = json!({"validation": {"caCertificateRefs": [{"name": "ca"}]}});
    for (frontend, expected) in [
        (json!({"default": validation}), "Verified"),
        (json!({"default": {}, "perPort": [{"port": 443, "tls": validation}]}), "Verified"),
        (json!({"default": validation, "perPort": [{"port": 443, "tls": {}}]}), "b"),
        (json!({"default": {}, "perPort": [{"port": 8443, "tls": validation}]}), "b"),
        (json!({"default": {"validation": {"mode": "AllowInsecureFallback"}}}), "b"),
    ] {
        let guarded = with(open.clone(), "/spec", "tls", json!({"frontend": frontend}));
        assert_eq!(answer(&table(&[guarded, other.clone()]), "x.y/"), expected, "{frontend}");
    }
}

#[test]
fn a_host_belongs_to_the_namespace_that_named_it_first() {
    let plain = |namespace, url| ingress(namespace, url, &[]);
    let canary = |namespace, url| ingress(namespace, url, &[("canary", "true"), ("canary-weight", "100")]);
    let shared = |url| ingress("strict", url, &[("dhow.dev/share-hosts-with", "c, b")]);
    let rest = json!({"service": {"name": "b", "port": {"number": 80}}});
    let dated = ingress("b", "x.y/", &[("dhow.dev/hosts-since", "x.y=2026-02-01T00:00:00Z,x.y=2020-01-01T00:00:00Z")]);
    let (challenge, shared_gateway) = ("x.y/.well-known/acme-challenge/t", gateway("infra", "HTTPS", "*.y"));
    for (objects, url, expected) in [
        (vec![plain("a", "x.y/"), plain("b", "x.y/b")], "x.y/b", "b"),
        (vec![plain("a", "*.y/"), plain("b", "x.y/")], "x.y/", "b"),
        (vec![plain("a", "x.y/"), canary("b", "x.y/")], "x.y/", "a"),
        (vec![canary("b", "x.y/"), plain("a", "x.y/")], "x.y/", "a"),
        (vec![dated, plain("a", "x.y/")], "x.y/", "a"),
        (vec![plain("a", "x.y/"), plain("b", "x.y/.well-known")], challenge, "a"),
        (vec![plain("a", "x.y/a"), plain("b", "/")], challenge, "nobody"),
        (vec![plain("strict", "x.y/"), plain("b", "x.y/b")], "x.y/b", "strict"),
        (vec![plain("strict", "x.y/"), plain("b", "x.y/b"), plain("strict", "x.y/b")], "x.y/b", "strict"),
        (vec![plain("strict", "x.y/"), ingress("b", "x.y/(.*)", &[("use-regex", "true")])], "x.y/b", "strict"),
        (vec![plain("b", "*.y/"), plain("strict", "x.y/a")], "x.y/b", "nobody"),
        (vec![plain("b", "/"), plain("strict", "x.y/a")], "X.y:443/b", "nobody"),
        (vec![with(plain("b", "z/"), "/spec", "defaultBackend", rest), plain("strict", "x.y/a")], "x.y/b", "nobody"),
        (vec![plain("strict", "*.y/"), plain("b", "x.y/")], "x.y/", "strict"),
        (vec![plain("strict", "*.y/"), plain("b", "w.x.y/")], "w.x.y/", "b"),
        (vec![plain("b", "x.y/"), plain("strict", "*.y/")], "x.y/", "b"),
        (vec![plain("b", "x.y/"), plain("strict", "x.y/a")], "x.y/", "b"),
        (vec![shared("x.y/"), plain("b", "x.y/b")], "x.y/b", "b"),
        (vec![shared("*.y/"), plain("b", "x.y/")], "x.y/", "b"),
        (vec![plain("strict", "x.y/"), gateway("b", "HTTPS", ""), route("b", "b", "x.y/b")], "x.y/b", "strict"),
        (
            vec![gateway("strict", "HTTPS", "*.y"), gateway("b", "HTTPS", ""), route("b", "b", "w.x.y/")],
            "w.x.y/",
            "nobody",
        ),
        (vec![gateway("strict", "HTTPS", "*.y"), route("b", "strict", "x.y/")], "x.y/", "b"),
        (vec![gateway("strict", "HTTPS", "x.y"), route("b", "strict", "/")], "x.y/", "b"),
        (
            vec![shared_gateway.clone(), route("strict", "infra", "x.y/"), route("b", "infra", "x.y/b")],
            "x.y/b",
            "strict",
        ),
        (vec![shared_gateway, route("strict", "infra", "x.y/a"), route("infra", "infra", "/")], "x.y/", "infra"),
    ] {
        assert_eq!(answer(&table(&objects), url), expected, "{url} {objects:?}");
    }
}

#[test]
fn the_name_of_a_www_redirect_is_claimed() {
    let redirecting = |namespace| ingress(namespace, "www.x.y/", &[("from-to-www-redirect", "true")]);
    assert_eq!(answer(&table(&[redirecting("strict"), ingress("b", "x.y/", &[])]), "x.y/"), "redirect");
    assert_eq!(answer(&table(&[ingress("strict", "x.y/a", &[]), redirecting("b")]), "x.y/"), "nobody");
    assert_eq!(answer(&table(&[ingress("b", "x.y/", &[]), redirecting("strict")]), "x.y/"), "b");
}

#[test]
fn the_certificate_of_the_owner_of_a_host_comes_first() {
    let plain = |namespace| ingress(namespace, "x.y/", &[]);
    let tls = |namespace: &str, hosts: &[&str]| with_tls(ingress(namespace, "other/", &[]), hosts);
    let shared = ingress("shop", "x.y/", &[("dhow.dev/share-hosts-with", "aaa")]);
    for (objects, expected) in [
        (vec![tls("shop", &["x.y"]), tls("aaa", &["x.y"])], "shop"),
        (vec![plain("shop"), tls("aaa", &["x.y"])], ""),
        (vec![plain("shop"), gateway("aaa", "HTTPS", "x.y")], ""),
        (vec![gateway("shop", "HTTPS", "x.y"), tls("aaa", &["x.y"])], "shop"),
        (vec![with_tls(plain("shop"), &[]), tls("aaa", &["*.y"])], "shop aaa"),
        (vec![plain("strict"), tls("aaa", &["*.y"]), tls("aaa", &[])], ""),
        (vec![tls("strict", &["*.y"]), tls("aaa", &["x.y"])], "strict"),
        (vec![shared, tls("aaa", &["x.y"])], "aaa"),
        (vec![tls("shop", &["x.y"]), with_tls(plain("aaa"), &["x.y"])], "shop aaa"),
        (vec![plain("shop"), with_tls(plain("aaa"), &["x.y"])], "aaa"),
        (vec![plain("strict"), with_tls(plain("aaa"), &["x.y"])], ""),
        (vec![tls("infra", &["*.y"]), plain("shop"), with_tls(plain("aaa"), &["x.y"])], "infra aaa"),
        (vec![tls("aaa", &["*.y"]), with_tls(plain("strict"), &["*.y"])], "strict"),
        (vec![gateway("infra", "HTTPS", "*.y"), route("strict", "infra", "x.y/"), tls("aaa", &["x.y"])], "infra"),
    ] {
        let table = table(&objects);
        let found: Vec<&str> =
            table.listeners[&Frontend::tcp(443)].certificates("x.y").iter().map(|one| &*one.namespace).collect();
        assert_eq!(found.join(" "), expected, "{objects:?}");
    }
}

#[test]
fn passthrough_does_not_take_the_host_of_another_namespace() {
    for url in ["x.y/", "*.y/", "/"] {
        let passthrough = (Kind::Route(RouteKind::Tls), route("b", "b", url).1);
        let table = table(&[ingress("a", "x.y/", &[]), gateway("b", "TLS", ""), passthrough]);
        assert!(table.listeners[&Frontend::tcp(443)].find_stream("x.y").is_none(), "{url}");
        assert_eq!(table.listeners[&Frontend::tcp(443)].find_stream("z.y").is_some(), url != "x.y/", "{url}");
    }
}

#[test]
fn a_namespace_is_served_up_to_its_budget() {
    // Each of these patterns counts as 16.
    let patterns = |namespace, host: &str, guard| {
        let (kind, mut tree) = ingress(namespace, &format!("{host}/[a-z]{{0,100}}"), &[("use-regex", "true"), guard]);
        let rule = tree["spec"]["rules"][0].clone();
        tree["spec"]["rules"] = vec![rule; 40].into();
        (kind, tree)
    };
    let (open, guard) = (("ssl-redirect", "true"), ("denylist-source-range", "10.0.0.0/8"));
    let hosts: Vec<String> = (0..200).map(|at| format!("h{at}")).collect();
    let wide = with(route("c", "c", "/"), "/spec/rules/0", "matches", vec![json!({}); 100].into());
    let table = table(&[
        patterns("a", "first", open),
        patterns("a", "second", open),
        patterns("a", "third", guard),
        ingress("a", "plain/", &[]),
        patterns("b", "other", open),
        gateway("c", "HTTPS", ""),
        with(wide, "/spec", "hostnames", json!(hosts)),
        route("c", "c", "small/"),
    ]);
    let answers = ["first/", "second/", "third/", "plain/", "other/", "h1/", "small/"].map(|url| answer(&table, url));
    assert_eq!(answers, ["a", "nobody", "Closed", "a", "b", "nobody", "c"]);
    assert_eq!(answer(&table, &format!("first/{}", "a".repeat(9000))), "TooCostly");
}

#[test]
fn a_star_does_not_give_every_site_the_cookies() {
    for (allowed, origin, expected) in [
        (None, "https://any.test", Some("*")),
        (Some("https://a.test, *"), "https://any.test", Some("*")),
        (Some("https://a.test"), "https://a.test", Some("https://a.test")),
        (Some("https://*.a.test"), "https://b.a.test", Some("https://b.a.test")),
        (Some("https://*.a.test"), "https://c.b.a.test", None),
        (Some("https://*a.test"), "https://nota.test", None),
        (Some("https://*"), "https://any", None),
    ] {
        let (_, tree) = ingress("a", "x.y/", &[("enable-cors", "true"), ("cors-allow-origin", allowed.unwrap_or(""))]);
        let cors = crate::Ingress::read(&tree).drafts.remove(0).rule.policy.cors.unwrap();
        assert_eq!(cors.allowed_origin(origin).as_ref().map(|shown| shown.to_str().unwrap()), expected, "{allowed:?}");
    }
}

#[test]
fn a_certificate_on_a_plain_listener_does_not_turn_its_port_to_tls() {
    let table =
        table(&[ingress("a", "x.y/", &[]), with(gateway("b", "HTTP", ""), "/spec/listeners/0", "port", json!(80))]);
    assert!(!table.listeners[&Frontend::tcp(80)].is_tls);
}

#[test]
fn only_the_closest_listener_gets_a_request() {
    let (kind, mut tree) = gateway("a", "HTTPS", "*.x.y");
    let own = with(gateway("a", "HTTPS", "own.x.y"), "/spec/listeners/0", "name", json!("own")).1["spec"]["listeners"]
        [0]
    .clone();
    tree["spec"]["listeners"].as_array_mut().unwrap().push(own);
    let on = |section: &str, route: Object| with(route, "/spec/parentRefs/0", "sectionName", json!(section));
    let routes = [
        on("own", route("a", "a", "own.x.y/app")),
        on("l", route("b", "a", "/")),
        on("l", route("c", "a", "own.x.y/app/login")),
    ];
    let table = table(&[&[(kind, tree)], &routes[..]].concat());
    assert_eq!(["own.x.y/other", "own.x.y/app/login", "new.x.y/"].map(|url| answer(&table, url)), ["nobody", "a", "b"]);
}

#[test]
fn a_gateway_cannot_add_routes_to_the_listener_of_another_namespace() {
    let shared = |(kind, mut tree): Object| {
        meta::set_annotation(&mut tree, "dhow.dev/share-hosts-with", "b");
        (kind, tree)
    };
    for (first, second_host, expected) in [
        (gateway("a", "HTTPS", "*.x.y"), "", "a"),
        (gateway("a", "HTTPS", "*.x.y"), "*.y", "a"),
        (gateway("a", "HTTPS", "*.x.y"), "*.x.y", "a"),
        (gateway("a", "HTTPS", "www.x.y"), "www.x.y", "a"),
        (shared(gateway("a", "HTTPS", "*.x.y")), "", "b"),
        // A new host below a wildcard is free, unless its owner is strictly isolated.
        (gateway("a", "HTTPS", "*.x.y"), "www.x.y", "b"),
    ] {
        let all = [first, route("a", "a", "/"), gateway("b", "HTTPS", second_host), route("b", "b", "www.x.y/login")];
        assert_eq!(answer(&table(&all), "www.x.y/login"), expected, "{} {second_host}", all[0].1);
    }
}

#[test]
fn the_wildcard_of_a_listener_has_its_certificate_for_several_labels() {
    let table = table(&[gateway("a", "HTTPS", "*.x.y"), with_tls(ingress("b", "z.y/", &[]), &["*.z.y"])]);
    assert_eq!(
        ["a.b.x.y", "a.b.z.y"].map(|name| table.listeners[&Frontend::tcp(443)].certificates(name).len()),
        [1, 0]
    );
}

#[test]
fn a_guard_in_the_config_map_of_ingress_nginx_closes_the_ingresses_that_do_not_override_it() {
    let (auth, allow) = (("global-auth-url", "http://sso/check"), ("whitelist-source-range", "10.0.0.0/8"));
    for (data, annotations, expected) in [
        (&[auth][..], &[][..], "Closed"),
        (&[auth], &[("auth-url", "http://sso/check")], "a"),
        (&[auth], &[("auth-url", "")], "Closed"),
        (&[auth], &[("enable-global-auth", "false")], "a"),
        (&[auth], &[("enable-global-auth", "no")], "Closed"),
        (&[auth, allow], &[allow], "Closed"),
        (&[allow], &[("allowlist-source-range", "192.0.2.0/24")], "a"),
        (&[allow], &[("whitelist-source-range", ",")], "Closed"),
        (&[("denylist-source-range", "10.0.0.1")], &[allow], "Closed"),
        (&[("denylist-source-range", "10.0.0.1")], &[("denylist-source-range", "10.0.0.1")], "a"),
        (&[("block-cidrs", "10.0.0.1")], &[("denylist-source-range", "10.0.0.1")], "Closed"),
        (&[("location-snippet", "deny all;")], &[], "Closed"),
        (&[("enable-modsecurity", "true")], &[], "Closed"),
        (&[("enable-modsecurity", "true")], &[("enable-modsecurity", "false")], "a"),
        (&[("enable-modsecurity", "false"), ("global-auth-url", " "), ("allow-snippet-annotations", "true")], &[], "a"),
    ] {
        let data: Tree = data.iter().copied().collect();
        let mut class = json!({"metadata": {"name": "nginx"}, "spec": {"controller": crate::CONTROLLER}});
        crate::GlobalGuard::record(&mut class, &[json!({"metadata": {"namespace": "n", "name": "c"}, "data": data})]);
        let adopted =
            |url, annotations| with(ingress("a", url, annotations), "/spec", "ingressClassName", json!("nginx"));
        let challenge = "x.y/.well-known/acme-challenge/t";
        let table = table(&[
            (Kind::IngressClass, class),
            adopted("x.y/admin", annotations),
            ingress("b", "x.y/", &[]),
            adopted(challenge, &[]),
        ]);
        let answers = ["x.y/admin", "x.y/", challenge].map(|url| answer(&table, url));
        assert_eq!(answers, [expected, "b", "a"], "{data} {annotations:?}");
    }
}
