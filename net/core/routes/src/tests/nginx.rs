//! Table tests of the ingress-nginx annotations, and of their list in the documentation.

use super::tenants::{Object, answer, gateway, ingress, route, table, with, with_tls};
use crate::annotations::NEEDLESS;
use crate::{Https, Ingress, Rule, Table, Target, Variables};
use http::{HeaderMap, Method, Uri};
use serde_json::json;
use std::collections::BTreeMap;

fn rule<'a>(table: &'a Table, url: &str) -> &'a Rule {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let target = Target { host, path, query: None, method: &Method::GET, headers: &HeaderMap::new() };
    table.listeners[&crate::Frontend::tcp(443)].find(&target).unwrap_or_else(|| panic!("no rule for {url}"))
}

/// The redirect for a request to `x.y`, or the target that the backend gets.
fn outcome(objects: &[Object], target: &str) -> String {
    let (table, uri) = (table(objects), target.parse::<Uri>().unwrap());
    let Rule { path, policy, .. } = rule(&table, &format!("x.y{}", uri.path()));
    let client = [192, 0, 2, 1].into();
    let request = Variables { scheme: "https", host: "X.y", port: Some(8443), uri: &uri, method: &Method::GET, client };
    match policy.annotated_redirect(path, &request) {
        Some((status, location)) => format!("{} {location}", status.as_u16()),
        None => policy
            .path
            .apply(path, uri.path())
            .map_or(target.to_owned(), |new| policy.path.with_query(new, uri.query())),
    }
}

#[test]
fn rewrites_and_redirects_follow_nginx() {
    let (api, regex) = ("/api(/|$)(.*)", ("use-regex", "true"));
    let (rewrite, permanent, temporal) = ("rewrite-target", "permanent-redirect", "temporal-redirect");
    for (path, annotations, target, expected) in [
        (api, &[(rewrite, "/$2")][..], "//api/x", "/x"),
        (api, &[(rewrite, "/$2")], "/%61pi/x", "/x"),
        (api, &[(rewrite, "/$2")], "/api/a%2Fb%20c%3F//d?e", "/a%2Fb%20c%3F//d?e"),
        (api, &[(rewrite, "/public/$2")], "/api/a/%2e%2e/../api/b", "/public/b"),
        (api, &[(rewrite, "/$2"), ("use-regex", "false")], "/api/x", "/x"),
        (api, &[(rewrite, "/user?id=$2")], "/api/7?x=1", "/user?id=7&x=1"),
        (api, &[(rewrite, "/${2}0?")], "/api/7?x=1", "/70"),
        (api, &[(rewrite, "https://new.test/$2")], "/api/a/b?c", "302 https://new.test/a/b?c"),
        (api, &[(rewrite, "$scheme://$host/$2?")], "/api/a?c", "302 https://x.y/a"),
        ("/", &[(rewrite, "/")], "/a/b", "/a/b"),
        (api, &[regex, (permanent, "https://new.test/$2")], "/api/a/b?c", "301 https://new.test/a/b"),
        (
            "/",
            &[(permanent, "//new.test$request_uri"), ("permanent-redirect-code", "308")],
            "/$1?b",
            "308 //new.test/$1?b",
        ),
        ("/", &[(permanent, "/p"), ("permanent-redirect-code", "308"), (temporal, "/t")], "/", "302 /t"),
        (
            "/",
            &[(temporal, "/t$uri$is_args$args$"), ("temporal-redirect-code", "307")],
            "/x/../a%20?b",
            "307 /t/a%20?b$",
        ),
        ("/app", &[("app-root", "/app")], "/?a", "302 https://x.y:8443/app"),
        ("/", &[("app-root", "/app")], "/other", "/other"),
    ] {
        let object = ingress("a", &format!("x.y{path}"), annotations);
        assert_eq!(Ingress::read(&object.1).problems, [], "{annotations:?}");
        assert_eq!(outcome(&[object], target), expected, "{annotations:?} {target}");
    }
}

#[test]
fn the_path_of_a_rule_can_have_escapes() {
    let replace = json!([{"type": "URLRewrite", "urlRewrite": {"path": {"type": "ReplacePrefixMatch", "replacePrefixMatch": "/v2"}}}]);
    for (prefix, target, expected) in [
        ("/api", "//api/x", "/v2/x"),
        ("/api", "/%61pi/x%2Fy/", "/v2/x%2Fy/"),
        ("/caf%C3%A9", "/caf%c3%a9/x", "/v2/x"),
        ("/a%20b", "/a%20b", "/v2"),
    ] {
        let route = with(route("a", "a", &format!("x.y{prefix}")), "/spec/rules/0", "filters", replace.clone());
        assert_eq!(outcome(&[gateway("a", "HTTPS", ""), route], target), expected, "{prefix} {target}");
    }
    let exact = with(ingress("b", "x.y/c%20d", &[]), "/spec/rules/0/http/paths/0", "pathType", json!("Exact"));
    let table = table(&[ingress("a", "x.y/a%20b", &[]), exact]);
    assert_eq!(["x.y/a%20b/c", "x.y/c%20d", "x.y/a%2520b"].map(|url| answer(&table, url)), ["a", "b", "nobody"]);
}

#[test]
fn tls_redirects_all_paths_of_a_host() {
    let (secure, api) = (with_tls(ingress("a", "x.y/", &[]), &["x.y"]), "x.y/api");
    let challenge = "x.y/.well-known/acme-challenge/t";
    for (objects, url, expected) in [
        ([secure.clone(), ingress("a", api, &[])], api, Https::Required),
        ([secure.clone(), ingress("b", api, &[])], api, Https::Required),
        ([secure.clone(), ingress("a", api, &[("ssl-redirect", "false")])], api, Https::Optional),
        ([secure.clone(), ingress("a", challenge, &[])], challenge, Https::Optional),
        ([ingress("b", api, &[]), secure], api, Https::Optional),
    ] {
        assert_eq!(rule(&table(&objects), url).policy.https, expected, "{objects:?}");
    }
}

#[test]
fn default_backends_and_aliases_belong_to_their_hosts() {
    let rest = |namespace, url, name| {
        with(
            ingress(namespace, url, &[]),
            "/spec",
            "defaultBackend",
            json!({"service": {"name": name, "port": {"number": 80}}}),
        )
    };
    let aliased = || ingress("a", "x.y/", &[("server-alias", "alias.y, *.z")]);
    let closed = ingress("a", "x.y/admin", &[("auth-snippet", "deny all;")]);
    for (objects, url, expected) in [
        (vec![rest("a", "one/api", "first"), rest("b", "two/api", "second")], "two/", "second"),
        (vec![rest("a", "one/api", "first"), rest("b", "two/api", "second")], "three/", "first"),
        (vec![rest("a", "one/api", "first"), ingress("a", "one/", &[])], "one/", "a"),
        (vec![aliased()], "w.z/", "a"),
        (vec![rest("a", "x.y/api", "first"), aliased()], "alias.y/", "a"),
        (vec![aliased(), closed], "alias.y/admin", "Closed"),
        (vec![aliased(), ingress("b", "x.y/b", &[])], "alias.y/b", "a"),
        (vec![aliased(), ingress("b", "alias.y/b", &[])], "alias.y/", "a"),
        (vec![aliased(), ingress("b", "alias.y/", &[])], "alias.y/", "a"),
        (vec![aliased(), ingress("b", "b.y/", &[("server-alias", "alias.y")])], "alias.y/", "a"),
        (vec![ingress("b", "alias.y/b", &[]), aliased()], "alias.y/", "nobody"),
        (vec![aliased(), ingress("a", "alias.y/own", &[])], "alias.y/", "nobody"),
        (vec![ingress("strict", "*.y/", &[]), ingress("a", "other/", &[("server-alias", "x.y")])], "x.y/", "strict"),
    ] {
        assert_eq!(answer(&table(&objects), url), expected, "{url} {objects:?}");
    }
}

#[test]
fn the_other_form_of_a_host_redirects_unless_it_has_rules() {
    let www = |url| ingress("a", url, &[("from-to-www-redirect", "true")]);
    let mut both = www("x.y/a");
    both.1["spec"]["rules"].as_array_mut().unwrap().push(www("www.x.y/a").1["spec"]["rules"][0].clone());
    assert_eq!(answer(&table(&[both]), "x.y/"), "nobody");
    for (objects, url, expected) in [
        (vec![www("x.y/a")], "www.x.y/b", Some("x.y")),
        (vec![www("www.x.y/a")], "x.y/b", Some("www.x.y")),
        (vec![www("x.y/a"), ingress("b", "www.x.y/", &[])], "www.x.y/b", None),
    ] {
        let redirect = rule(&table(&objects), url).policy.redirect.clone();
        assert_eq!(redirect.and_then(|redirect| redirect.host).as_deref(), expected, "{url}");
    }
}

#[test]
fn external_authentication_has_a_fixed_server_or_closes_the_route() {
    for (host, annotation, expected) in [
        ("x.y", ("auth-url", "http://SSO.a.svc:4180/check?rd=$request_uri"), "sso.a.svc 4180 /check?rd=$request_uri"),
        ("x.y", ("auth-url", "https://[2001:db8::1]"), "[2001:db8::1] 443 /"),
        ("x.y", ("auth-url", "https://$host/oauth2/auth"), "x.y 443 /oauth2/auth"),
        ("x.y", ("auth-cache-key", "$remote_user"), "sso 80 /"),
        ("*.y", ("auth-url", "https://$host/oauth2/auth"), "closed"),
        ("", ("auth-url", "https://$host/oauth2/auth"), "closed"),
        ("x.y", ("auth-url", "http://sso$request_uri"), "closed"),
        ("x.y", ("auth-url", "http://user@sso/"), "closed"),
        ("x.y", ("auth-url", "http://sso:0/"), "closed"),
        ("x.y", ("auth-url", "http:///"), "closed"),
        ("x.y", ("auth-url", "ftp://sso/"), "closed"),
        ("x.y", ("auth-url", "http://sso/?role=$cookie_role"), "closed"),
        ("x.y", ("auth-method", "get"), "closed"),
        ("x.y", ("auth-response-headers", "X-User, a b"), "closed"),
        ("x.y", ("auth-response-headers", "Content-Length"), "closed"),
        ("x.y", ("auth-response-headers", "CDN-Loop"), "closed"),
    ] {
        let read = Ingress::read(&ingress("a", &format!("{host}/"), &[("auth-url", "http://sso"), annotation]).1);
        let policy = &read.drafts[0].rule.policy;
        let found = match (&policy.refusal, &policy.external_auth) {
            (None, Some(auth)) => format!("{} {} {}", auth.host, auth.port, auth.target),
            (Some(_), _) => "closed".to_owned(),
            (None, None) => "open".to_owned(),
        };
        assert_eq!(
            (found.as_str(), read.problems.len()),
            (expected, usize::from(expected == "closed")),
            "{annotation:?}"
        );
    }
}

#[test]
fn the_documentation_has_the_status_of_every_annotation() {
    let page = include_str!("../../../../../docs/reference/ingress-nginx.md");
    let rows = page.split_once("\n## All annotations\n").unwrap().1.lines().filter(|line| line.starts_with("| `"));
    let mut documented = BTreeMap::new();
    for cells in rows.map(|row| row.split(" |").collect::<Vec<_>>()) {
        for name in cells[0].split('`').skip(1).step_by(2) {
            assert_eq!(documented.insert(name, cells[1].trim()), None, "{name} is listed twice");
        }
    }
    assert_eq!(documented.len(), 138, "those of ingress-nginx, and the older names of two");
    for (name, status) in &documented {
        let problems = Ingress::read(&ingress("a", "x.y/", &[(name, "on")]).1).problems;
        let actual = match problems.iter().find(|problem| problem.reason == "UnsupportedAnnotation") {
            Some(problem) if problem.message.contains("are denied") => "Refused",
            Some(_) => "Ignored",
            None if NEEDLESS.contains(name) => "No meaning",
            None => "Supported",
        };
        assert_eq!(*status, actual, "{name}");
    }
}
