//! Tests of the admission of Ingresses, Gateways and routes.

use super::*;

const INGRESSES: &str = "ingresses.networking.k8s.io";
pub(super) const GROUP: &str = "gateway.networking.k8s.io";

/// A cluster with the namespaces `default`, `shop` and `strict`. Each of the last two has an Ingress for `NAMESPACE.test`.
pub(super) fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    for (plural, kind, scope) in [
        ("gatewayclasses", "GatewayClass", "Cluster"),
        ("gateways", "Gateway", "Namespaced"),
        ("listenersets", "ListenerSet", "Namespaced"),
        ("httproutes", "HTTPRoute", "Namespaced"),
    ] {
        let approval = json!({"api-approved.kubernetes.io": "https://example.com"});
        let metadata = json!({"name": format!("{plural}.{GROUP}"), "annotations": approval});
        let spec = json!({"group": GROUP, "scope": scope, "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": open}}]});
        cluster.create(dhow_api::kinds::DEFINITIONS, json!({"metadata": metadata, "spec": spec})).unwrap();
    }
    let class = json!({"metadata": {"name": "dhow"}, "spec": {"controller": dhow_routes::CONTROLLER}});
    cluster.create("ingressclasses.networking.k8s.io", class).unwrap();
    let class = of_gateways("GatewayClass", json!({"controllerName": "dhow.dev/gateway"}));
    cluster.create(&format!("gatewayclasses.{GROUP}"), class).unwrap();
    let listeners = json!([{"name": "l", "port": 80, "protocol": "HTTP"}]);
    let gateway = of_gateways("Gateway", json!({"gatewayClassName": "dhow", "listeners": listeners}));
    cluster.create(&format!("gateways.{GROUP}"), gateway).unwrap();
    cluster.create(INGRESSES, ingress("old", "old.test/", &[])).unwrap();
    cluster.now = cluster.now + 60_000;
    for (name, labels) in [("shop", json!({})), ("strict", json!({"dhow.dev/isolation": "strict"}))] {
        cluster.create("namespaces", json!({"metadata": {"name": name, "labels": labels}})).unwrap();
        let mut tree = ingress("web", &format!("{name}.test/"), &[]);
        meta::set_namespace(&mut tree, name);
        cluster.create(INGRESSES, tree).unwrap();
    }
    cluster
}

pub(super) fn ingress(name: &str, url: &str, annotations: &[(&str, &str)]) -> Tree {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let rule = json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}});
    let mut tree = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name},
        "spec": {"ingressClassName": "dhow", "rules": [rule]}});
    for (name, value) in annotations {
        meta::set_annotation(&mut tree, &format!("nginx.ingress.kubernetes.io/{name}"), value);
    }
    tree
}

pub(super) fn of_gateways(kind: &str, spec: Tree) -> Tree {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": kind, "metadata": {"name": "dhow"}, "spec": spec})
}

pub(super) fn with(mut tree: Tree, path: &str, value: Tree) -> Tree {
    meta::set(&mut tree, path, value);
    tree
}

/// The refusal or the warnings of a new object in `default`, which is not stored.
pub(super) fn verdict(cluster: &mut Cluster, tree: Tree) -> String {
    let kinds = cluster.state.kinds().clone();
    let kind = kinds.by_kind(meta::api_version(&tree), meta::kind(&tree)).unwrap();
    let (tree, mut warnings) = (with(tree, "metadata.name", json!("new")), Vec::new());
    let result = cluster.run(|ctx| {
        let plan = create(&Context { dry_run: true, ..*ctx }, kind, "default", tree)?;
        warnings.clone_from(&plan.warnings);
        Ok(plan)
    });
    result.map_or_else(|error| format!("{} {}", error.code, error.message), |_| format!("ok {}", warnings.join("; ")))
}

#[test]
fn the_writer_hears_of_closed_routes_and_is_refused_what_belongs_to_others() {
    let mut cluster = cluster();
    let new = |url: &str, annotations: &[(&str, &str)]| ingress("new", url, annotations);
    let tls = json!([{"hosts": ["shop.test"], "secretName": "key"}]);
    let route = |host: &str, rule: Tree| {
        of_gateways("HTTPRoute", json!({"parentRefs": [{"name": "dhow"}], "hostnames": [host], "rules": [rule]}))
    };
    let gateway = |host: &str| {
        let tls = json!({"certificateRefs": [{"name": "key"}]});
        let listener = json!({"name": "l", "port": 443, "protocol": "HTTPS", "hostname": host, "tls": tls});
        of_gateways("Gateway", json!({"gatewayClassName": "dhow", "listeners": [listener]}))
    };
    let large = json!({"matches": [{"path": {"type": "RegularExpression", "value": "/(a{400}){400}"}}]});
    let mut plain = gateway("a.test");
    plain["spec"]["listeners"][0]["protocol"] = json!("HTTP");
    for (tree, outcome, words) in [
        (plain, "403", "does not use TLS"),
        (new("a.test/", &[("auth-snippet", "deny all;")]), "ok", "all requests to this Ingress are denied"),
        (with(new("a.test/", &[("auth-snippet", "deny all;")]), "spec.ingressClassName", json!("other")), "ok", ""),
        (new("a.test/", &[("limit-rate", "5")]), "ok", "is not supported and is ignored"),
        (route("a.test", json!({"filters": [{"type": "ExtensionRef"}]})), "ok", "its requests are denied"),
        (with(gateway("a.test"), "spec.infrastructure.parametersRef", json!({"name": "p"})), "ok", "is not supported"),
        (new("a.test/1(a{400}){400}", &[("use-regex", "true")]), "403", "is too large"),
        (route("a.test", large), "403", "is too large"),
        (new("a.test/(.*)", &[("rewrite-target", &"$1".repeat(10_000))]), "403", "more than 64 variables"),
        (new("shop.test/blog", &[]), "ok", ""),
        (new("shop.test/", &[]), "ok", "belongs to the older Ingress `shop/web`"),
        (new("shop.test/", &[("canary", "true")]), "403", "a canary must be in the namespace"),
        (new("old.test/", &[("canary", "true")]), "ok", ""),
        (with(new("shop.test/blog", &[]), "spec.tls", tls.clone()), "ok", "used only if the owner has none"),
        (with(new("shop.test/", &[("canary", "true")]), "spec.tls", tls.clone()), "403", "provides its certificate"),
        (with(new("a.test/", &[]), "spec.tls", tls), "403", "namespace `shop`, which alone provides its certificate"),
        (gateway("shop.test"), "403", "alone provides its certificate"),
        (new("shop.test/.well-known/acme-challenge/t", &[]), "403", "ACME challenges"),
        (new("strict.test/blog", &[]), "403", "strictly isolated"),
        (route("strict.test", json!({})), "403", "strictly isolated"),
        (route("shop.test", json!({})), "ok", ""),
    ] {
        let found = verdict(&mut cluster, tree.clone());
        let is_right = found.starts_with(outcome) && found.contains(words) && (found == "ok ") == words.is_empty();
        assert!(is_right, "{:.400}: {found}", tree.to_string());
    }
}

#[test]
fn an_older_object_does_not_take_a_host_by_an_update() {
    let mut cluster = cluster();
    let shared = cluster.update(INGRESSES, "old", ingress("old", "shop.test/blog", &[])).unwrap();
    let since = Some("shop.test=2026-01-01T12:01:00.001000Z");
    assert_eq!(meta::annotation(&shared, dhow_routes::HOSTS_SINCE), since);
    let forged = json!({"metadata": {"annotations": {dhow_routes::HOSTS_SINCE: null}}});
    assert_eq!(meta::annotation(&cluster.merge(INGRESSES, "old", forged).unwrap(), dhow_routes::HOSTS_SINCE), since);
    let challenge = ingress("old", "shop.test/.well-known/acme-challenge/t", &[]);
    assert!(refusal(cluster.update(INGRESSES, "old", challenge)).contains("belongs to namespace `shop`"));
    let own = cluster.update(INGRESSES, "old", ingress("old", "own.test/", &[])).unwrap();
    assert_eq!(meta::annotation(&own, dhow_routes::HOSTS_SINCE), None);
}

#[test]
fn a_change_between_served_classes_keeps_a_host() {
    let mut cluster = cluster();
    let class = json!({"metadata": {"name": "nginx"}, "spec": {"controller": dhow_routes::CONTROLLER}});
    cluster.create("ingressclasses.networking.k8s.io", class).unwrap();
    cluster
        .create(INGRESSES, with(ingress("blog", "old.test/blog", &[]), "metadata.namespace", json!("shop")))
        .unwrap();
    for (class, is_dated) in [("nginx", false), ("other", false), ("dhow", true)] {
        let stored = cluster.merge(INGRESSES, "old", json!({"spec": {"ingressClassName": class}})).unwrap();
        assert_eq!(meta::annotation(&stored, dhow_routes::HOSTS_SINCE).is_some(), is_dated, "{class}");
    }
}

#[test]
fn the_date_of_a_host_cannot_be_forged() {
    let mut cluster = cluster();
    let mut shared = ingress("old", "shop.test/blog", &[]);
    let later = with(shared.clone(), "metadata.creationTimestamp", json!("2099-01-01T00:00:00Z"));
    assert!(refusal(cluster.update(INGRESSES, "old", later)).contains("immutable"));
    meta::set_annotation(&mut shared, dhow_routes::HOSTS_SINCE, "shop.test=2020-01-01T00:00:00Z");
    cluster.update(INGRESSES, "old", shared).unwrap();
    let annotations = json!({dhow_routes::HOSTS_SINCE: null, "nginx.ingress.kubernetes.io/canary": "true", "a": "b"});
    let body = json!({"metadata": {"annotations": annotations}});
    let kinds = cluster.state.kinds().clone();
    let (kind, name) = (kinds.by_group_resource(INGRESSES).unwrap(), Name { namespace: "default", name: "old" });
    let of_status = Patch { ty: PatchType::Merge, body: &body, validation: Validation::Strict, of: Part::Status };
    let stored = cluster.run(|ctx| patch(ctx, kind, name, of_status)).unwrap();
    let expected = json!({dhow_routes::HOSTS_SINCE: "shop.test=2026-01-01T12:01:00.001000Z", "a": "b"});
    assert_eq!(stored["metadata"]["annotations"], expected);
}

#[test]
fn a_namespace_has_a_budget_of_patterns_and_stored_objects_stay_updatable() {
    let mut cluster = cluster();
    let patterns = |name: &str, pattern: &str, count: usize| {
        let tree = ingress(name, &format!("{name}.test/{pattern}"), &[("use-regex", "true")]);
        with(tree.clone(), "spec.rules", vec![tree["spec"]["rules"][0].clone(); count].into())
    };
    cluster.create(INGRESSES, patterns("first", "a+", 600)).unwrap();
    assert!(refusal(cluster.create(INGRESSES, patterns("second", "a+", 401))).contains("1000 regular expressions"));
    cluster.create(INGRESSES, patterns("second", "a+", 400)).unwrap();
    let mut stored = cluster.get(INGRESSES, "old").unwrap();
    stored["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/use-regex": "true"});
    let rules = ["(a{400}){400}", "a+"].map(|one| patterns("old", one, 1)["spec"]["rules"][0].clone());
    stored["spec"]["rules"] = json!(rules);
    cluster.store(INGRESSES, "old", &stored);
    cluster.merge(INGRESSES, "old", json!({"metadata": {"labels": {"a": "b"}}})).unwrap();
}

#[test]
fn an_ingress_and_an_expensive_hash_are_not_brought_together() {
    let mut cluster = cluster();
    let secret = |name: &str, cost: u32| json!({"metadata": {"name": name}, "stringData": {"auth": format!("ann:{{PLAIN}}a\nbob:$2b${cost}$salt\n")}});
    let locked = |name: &str| ingress(name, &format!("{name}.test/"), &[("auth-type", "basic"), ("auth-secret", name)]);
    cluster.create("secrets", secret("slow", 15)).unwrap();
    assert!(refusal(cluster.create(INGRESSES, locked("slow"))).contains("cost above 14"));
    cluster.create(INGRESSES, locked("users")).unwrap();
    assert!(refusal(cluster.create("secrets", secret("users", 31))).contains("cost above 14"));
    cluster.create("secrets", secret("users", 14)).unwrap();
    assert!(refusal(cluster.update("secrets", "users", secret("users", 15))).contains("cost above 14"));
}

#[test]
fn a_class_records_the_guards_of_ingress_nginx_and_not_those_of_a_team() {
    const CLASSES: &str = "ingressclasses.networking.k8s.io";
    let named = json!({"kind": "ConfigMap", "scope": "Namespace", "namespace": "shop", "name": "settings"});
    for (class, parameters, place, counts) in [
        ("nginx", Tree::Null, "ingress-nginx/settings", true),
        ("nginx-internal", Tree::Null, "kube-system/rke2-ingress-nginx-controller", true),
        ("public", named.clone(), "shop/settings", true),
        ("nginx", named, "shop/other", false),
        ("nginx", Tree::Null, "shop/ingress-nginx-controller", false),
        ("nginx", Tree::Null, "kube-system/settings", false),
        ("traefik", Tree::Null, "ingress-nginx/settings", false),
    ] {
        let mut cluster = cluster();
        let (namespace, name) = place.split_once('/').unwrap();
        if cluster.state.get(&Key::new("namespaces", "", namespace)).is_none() {
            cluster.create("namespaces", json!({"metadata": {"name": namespace}})).unwrap();
        }
        let metadata =
            json!({"namespace": namespace, "name": name, "labels": {"app.kubernetes.io/name": "ingress-nginx"}});
        cluster.create("configmaps", json!({"metadata": metadata, "data": {"global-auth-url": "http://sso"}})).unwrap();
        let spec = json!({"controller": dhow_routes::CONTROLLER, "parameters": parameters});
        cluster.create(CLASSES, json!({"metadata": {"name": class}, "spec": spec})).unwrap();
        let forged = json!({"metadata": {"annotations": {dhow_routes::GLOBAL_GUARDS: "plugins=a/b"}}});
        let stored = cluster.merge(CLASSES, class, forged).unwrap();
        let expected = counts.then(|| format!("global-auth-url={place}"));
        assert_eq!(meta::annotation(&stored, dhow_routes::GLOBAL_GUARDS), expected.as_deref(), "{class} {place}");
        let said = verdict(&mut cluster, with(ingress("new", "new.test/", &[]), "spec.ingressClassName", json!(class)));
        assert_eq!(said.contains("all requests are denied"), counts, "{class} {place}: {said}");
    }
}
