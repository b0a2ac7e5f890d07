//! Table tests of Ingress routing.

mod nginx;
mod tenants;

use crate::{Builder, Frontend, Https, Ingress, IngressClasses, Table, Target, challenge_backend};
use dhow_api::Tree;
use http::{HeaderMap, HeaderName, Method};
use serde_json::json;

fn ingress(name: &str, annotations: Tree, rules: &[(&str, &str, &str, &str)]) -> Tree {
    let rules: Vec<Tree> = rules
        .iter()
        .map(|(host, kind, path, service)| {
            let backend = json!({"service": {"name": service, "port": {"number": 80}}});
            json!({"host": host, "http": {"paths": [{"path": path, "pathType": kind, "backend": backend}]}})
        })
        .collect();
    json!({
        "metadata": {"namespace": "a", "name": name, "annotations": annotations,
            "creationTimestamp": "2026-01-02T15:04:05Z"},
        "spec": {"rules": rules},
    })
}

fn table(ingresses: &[Tree]) -> Table {
    let mut builder = Builder::default();
    builder.listen(Frontend::tcp(80), false);
    for ingress in ingresses {
        Ingress::read(ingress).drafts.iter().for_each(|draft| builder.add(&[80], draft));
    }
    builder.build().0
}

fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
}

/// The service that answers, and the path that it is asked for.
fn answer(table: &Table, host: &str, path: &str, with: &[(&str, &str)], draw: u32) -> String {
    let headers = headers(with);
    let target = Target { host, path, query: None, method: &Method::GET, headers: &headers };
    let Some(rule) = table.listeners[&Frontend::tcp(80)].find(&target) else { return "nobody".to_owned() };
    let Some(chosen) = rule.choose(&headers, draw) else { return "refused".to_owned() };
    let path = rule.policy.path.apply(&rule.path, path).map_or_else(String::new, |path| format!(" {path}"));
    format!("{}{path}", table.upstreams[chosen.upstream].service.name)
}

#[test]
fn the_closest_host_and_path_win() {
    let table = table(&[
        ingress(
            "one",
            json!({}),
            &[
                ("shop.example.com", "Prefix", "/", "shop"),
                ("shop.example.com", "Prefix", "/api/", "api"),
                ("shop.example.com", "Exact", "/api/login", "login"),
                ("*.example.com", "Prefix", "/", "star"),
                ("only.example.com", "Exact", "/here", "here"),
                ("", "Prefix", "/health", "health"),
            ],
        ),
        json!({"metadata": {"namespace": "a", "name": "default"},
            "spec": {"defaultBackend": {"service": {"name": "rest", "port": {"number": 80}}}}}),
    ]);
    for (host, path, expected) in [
        ("shop.example.com", "/", "shop"),
        ("SHOP.example.com:8080", "/x", "shop"),
        ("shop.example.com", "/api", "api"),
        ("shop.example.com", "/api/", "api"),
        ("shop.example.com", "/api/v1", "api"),
        ("shop.example.com", "/apis", "shop"),
        ("shop.example.com", "/api/login", "login"),
        ("shop.example.com", "/api/login/", "api"),
        ("shop.example.com", "/x/../api/log%69n", "login"),
        ("other.example.com", "/", "star"),
        ("a.b.example.com", "/", "rest"),
        ("example.com", "/", "rest"),
        ("only.example.com", "/here", "here"),
        ("only.example.com", "/there", "star"),
        ("192.0.2.1", "/health/x", "health"),
        ("192.0.2.1", "/", "rest"),
    ] {
        assert_eq!(answer(&table, host, path, &[], 0), expected, "{host}{path}");
    }
}

#[test]
fn the_older_one_has_a_path_that_two_claim() {
    let mut newer = ingress("newer", json!({}), &[("x.y", "Prefix", "/a", "second"), ("x.y", "Prefix", "/b", "b")]);
    newer["metadata"]["creationTimestamp"] = json!("2026-01-03T15:04:05Z");
    let older = ingress("older", json!({}), &[("x.y", "Prefix", "/a/", "first")]);
    let mut builder = Builder::default();
    for tree in [&newer, &older] {
        Ingress::read(tree).drafts.iter().for_each(|draft| builder.add(&[80, 443], draft));
    }
    let (table, clashes) = builder.build();
    assert_eq!(
        (answer(&table, "x.y", "/a", &[], 0), answer(&table, "x.y", "/b", &[], 0)),
        ("first".into(), "b".into())
    );
    let told: Vec<String> = clashes.iter().map(|c| format!("{} {} {}{}", c.loser, c.winner, c.host, c.path)).collect();
    assert_eq!(told, ["a/newer a/older x.y/a"]);
}

#[test]
fn paths_are_rewritten() {
    let annotation = |value: &str| json!({"nginx.ingress.kubernetes.io/rewrite-target": value});
    let table = table(&[
        ingress("one", annotation("/$2"), &[("x.y", "ImplementationSpecific", "/old(/|$)(.*)", "old")]),
        ingress("two", annotation("/"), &[("x.y", "Prefix", "/flat", "flat")]),
        ingress("three", json!({}), &[("x.y", "Prefix", "/old/but/a/longer/one", "longer")]),
    ]);
    for (path, expected) in [
        ("/old", "old /"),
        ("/OLD/a/b", "old /a/b"),
        ("/older", "nobody"),
        ("/flat/a", "flat /"),
        ("/old/but/a/longer/one/x", "longer"),
    ] {
        assert_eq!(answer(&table, "x.y", path, &[], 0), expected, "{path}");
    }
}

#[test]
fn a_canary_gets_its_share_and_those_who_ask_for_it() {
    let note = |name: &str, value: &str| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value));
    let annotations = Tree::Object(
        [note("canary", "true"), note("canary-weight", "25"), note("canary-by-header", "x-new")].into_iter().collect(),
    );
    let table = table(&[
        ingress("new", annotations, &[("x.y", "Prefix", "/", "new"), ("x.y", "Prefix", "/alone", "alone")]),
        ingress("old", json!({}), &[("x.y", "Prefix", "/", "old")]),
    ]);
    let quarter = (0..400u32).filter(|at| answer(&table, "x.y", "/", &[], (at * 10_737_418).rotate_left(16)) == "new");
    assert!((99..=101).contains(&quarter.count()));
    for draw in [0, u32::MAX] {
        assert_eq!(answer(&table, "x.y", "/", &[("x-new", "always")], draw), "new");
        assert_eq!(answer(&table, "x.y", "/", &[("x-new", "never")], draw), "old");
    }
    assert_ne!(answer(&table, "x.y", "/alone", &[], 0), "alone");
}

#[test]
fn annotations_say_what_is_wrong_with_them() {
    let read = |name: &str, value: &str| {
        let annotations = json!({format!("nginx.ingress.kubernetes.io/{name}"): value});
        Ingress::read(&ingress("one", annotations, &[("x.y", "Prefix", "/", "s")]))
    };
    for (name, value, reason) in [
        ("proxy-body-size", "8m", ""),
        ("proxy-body-size", "much", "InvalidAnnotation"),
        ("proxy-read-timeout", "3600", ""),
        ("proxy-read-timeout", "-1", "InvalidAnnotation"),
        ("whitelist-source-range", "10.0.0.0/8, 192.0.2.1", ""),
        ("whitelist-source-range", "home", "InvalidAnnotation"),
        ("proxy-buffering", "off", ""),
        ("configuration-snippet", "return 418;", "UnsupportedAnnotation"),
        ("auth-type", "digest", "InvalidAnnotation"),
        ("proxy-next-upstream", "error timeout http_503", ""),
        ("proxy-next-upstream", "error non_idempotent", "InvalidAnnotation"),
        ("proxy-next-upstream-tries", "many", "InvalidAnnotation"),
        ("use-regex", "true", ""),
        ("auth-signin", "https://sso.test/start", "InvalidAnnotation"),
        ("limit-rps", "-1", "InvalidAnnotation"),
        ("app-root", "/", "InvalidAnnotation"),
        ("server-alias", "~^www", "InvalidAnnotation"),
        ("permanent-redirect", "https://new.test/$cookie_a", "InvalidAnnotation"),
    ] {
        let problems = read(name, value).problems;
        assert_eq!(problems.first().map_or("", |problem| problem.reason), reason, "{name} {value}: {problems:?}");
    }
    let policy = |name, value| read(name, value).drafts[0].rule.policy.clone();
    assert_eq!(policy("proxy-body-size", "8m").body_max, Some(8 << 20));
    assert_eq!(policy("proxy-read-timeout", "3600").read_ms, Some(3_600_000));
    let retry = |name, value| {
        let rule = policy(name, value).retry.unwrap();
        (rule.after_break, rule.after_silence, rule.statuses, rule.retries_max)
    };
    assert_eq!(
        retry("proxy-next-upstream", "timeout http_503"),
        (false, true, vec![std::ops::RangeInclusive::new(503, 503)], 2)
    );
    assert_eq!(retry("proxy-next-upstream", "off"), (false, false, vec![], 2));
    assert_eq!(retry("proxy-next-upstream-tries", "5"), (true, true, vec![], 4));
    assert!(!policy("whitelist-source-range", "home").allows_client([10, 1, 2, 3].into()), "a bad list lets nobody in");
    assert!(policy("whitelist-source-range", "10.0.0.0/8").allows_client([10, 1, 2, 3].into()));
    assert!(policy("auth-type", "digest").auth.is_some(), "an unknown way in is closed");
}

#[test]
fn an_acme_authority_finds_its_answer_before_all_routes_of_the_host() {
    let mut answer = ingress("answer", json!({}), &[("x.y", "Exact", "/.well-known/acme-challenge/t", "")]);
    answer["spec"]["rules"][0]["http"]["paths"][0]["backend"] = challenge_backend("t.key");
    let routes = ingress("one", json!({}), &[("x.y", "Prefix", "/", "s"), ("", "Prefix", "/.well-known/", "s")]);
    assert!(Ingress::read(&answer).problems.is_empty());
    let table = table(&[routes, answer]);
    for (host, path, expected) in [
        ("x.y", "/.well-known/acme-challenge/t", Some("t.key")),
        ("x.y", "/.well-known/acme-challenge/u", None),
        ("other.y", "/.well-known/acme-challenge/t", None),
    ] {
        let target = Target { host, path, query: None, method: &Method::GET, headers: &HeaderMap::new() };
        let found = table.listeners[&Frontend::tcp(80)].find(&target).unwrap();
        assert_eq!(found.policy.challenge.as_deref(), expected, "{host}{path}");
    }
}

#[test]
fn plain_text_goes_to_https_where_there_is_a_certificate() {
    let https = |tls: Tree, annotation: &str, value: &str| {
        let annotations = json!({format!("nginx.ingress.kubernetes.io/{annotation}"): value});
        let mut tree = ingress("one", annotations, &[("a.x.y", "Prefix", "/", "s")]);
        tree["spec"]["tls"] = tls;
        Ingress::read(&tree).drafts[0].rule.policy.https == Https::Required
    };
    for (tls, annotation, value, expected) in [
        (json!([]), "x-forwarded-prefix", "", false),
        (json!([{"hosts": ["a.x.y"], "secretName": "s"}]), "x-forwarded-prefix", "", true),
        (json!([{"hosts": ["*.x.y"], "secretName": "s"}]), "x-forwarded-prefix", "", true),
        (json!([{"hosts": ["b.x.y"], "secretName": "s"}]), "x-forwarded-prefix", "", false),
        (json!([{"hosts": ["a.x.y"], "secretName": "s"}]), "ssl-redirect", "false", false),
        (json!([]), "force-ssl-redirect", "true", true),
    ] {
        assert_eq!(https(tls.clone(), annotation, value), expected, "{tls} {annotation}={value}");
    }
}

#[test]
fn ingresses_of_other_classes_are_left_alone() {
    let class = |name: &str, controller: &str, default: &str| {
        let annotations = json!({"ingressclass.kubernetes.io/is-default-class": default});
        json!({"metadata": {"name": name, "annotations": annotations}, "spec": {"controller": controller}})
    };
    let (own, other) = (class("dhow", "dhow.dev/ingress", "true"), class("else", "example.com/x", "false"));
    let classes = IngressClasses::read([&own, &other]);
    for (class, ours) in [(Some("dhow"), true), (Some("else"), false), (Some("gone"), false), (None, true)] {
        let mut tree = ingress("one", json!({}), &[]);
        if let Some(class) = class {
            tree["spec"]["ingressClassName"] = json!(class);
        }
        assert_eq!(classes.have(&Ingress::read(&tree)), ours, "{class:?}");
    }
}

#[test]
fn a_guard_with_use_regex_covers_what_the_expression_matches() {
    let guard = json!({"nginx.ingress.kubernetes.io/use-regex": "true",
        "nginx.ingress.kubernetes.io/auth-type": "basic", "nginx.ingress.kubernetes.io/auth-secret": "users"});
    for (kind, path, guarded, open) in [
        ("Prefix", "/admin", &["/admin", "/admin/x", "/ADMIN", "/admin.php", "/admin;x"][..], "/admi"),
        ("Exact", "/admin", &["/admin", "/Admin/x"], "/x/admin"),
        ("Prefix", "/admin/", &["/admin", "/ADMIN/x"], "/admins"),
        ("ImplementationSpecific", "/v.{1}/admin", &["/v1/admin"], "/v12/admin"),
        ("ImplementationSpecific", "/v./admin", &["/v1/admin", "/V2/ADMIN"], "/v1/shop"),
    ] {
        let table = table(&[
            ingress("open", json!({}), &[("x", "Prefix", "/", "open")]),
            ingress("locked", guard.clone(), &[("x", kind, path, "locked")]),
        ]);
        for request in guarded {
            assert_eq!(answer(&table, "x", request, &[], 0), "locked", "{path} {request}");
        }
        assert_eq!(answer(&table, "x", open, &[], 0), "open", "{path}");
    }
}

#[test]
fn the_warning_about_a_malformed_allow_list_says_that_clients_are_denied() {
    let annotations = json!({"nginx.ingress.kubernetes.io/allowlist-source-range": "10.9.9.9;"});
    let problems = Ingress::read(&ingress("a", annotations, &[("x", "Prefix", "/", "web")])).problems;
    assert!(problems[0].message.ends_with("all others are denied"), "{problems:?}");
}
