//! ACME certificates: ordering, timing and events.

use crate::world::World;
use dhow_api::{Tree, meta};
use dhow_controllers::{Config, Propagation};
use serde_json::json;
use std::cell::RefCell;
use std::rc::Rc;

const INGRESSES: &str = "ingresses.networking.k8s.io";
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const DIRECTORY: &str = "https://ca.test/directory";

/// A world with an authority. The hosts of the orders that it gets are noted; those that begin with `bad` are refused.
fn world(directory: Option<&str>) -> (World, Rc<RefCell<Vec<String>>>) {
    let config = Config { acme_directory: directory.map(str::to_owned), ..Config::default() };
    let (mut world, orders) = (World::with(config, &["n1"]), Rc::<RefCell<Vec<String>>>::default());
    let noted = orders.clone();
    world.authority = Some(Box::new(move |order| {
        let hosts: Vec<&str> = order.hosts.iter().map(String::as_str).collect();
        noted.borrow_mut().push(hosts.join(" "));
        if hosts[0].starts_with("bad") { Err(("nobody answers there", None)) } else { Ok(90 * DAY_MS) }
    }));
    world.create(json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "dhow"},
        "spec": {"controller": "dhow.dev/ingress"}}));
    (world, orders)
}

fn ingress(name: &str, secret: &str, hosts: &[&str]) -> Tree {
    let rules: Vec<Tree> = hosts.iter().map(|host| json!({"host": host})).collect();
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "namespace": "default", "annotations": {"dhow.dev/acme": "true"}},
        "spec": {"ingressClassName": "dhow", "rules": rules, "tls": [{"hosts": hosts, "secretName": secret}]}})
}

fn certificate(world: &World, secret: &str) -> Tree {
    world.get("secrets", "default", secret).map_or(Tree::Null, |secret| secret["data"]["tls.crt"].clone())
}

#[test]
fn a_certificate_is_ordered_once_and_again_after_two_thirds_of_its_life() {
    let (mut world, orders) = world(Some(DIRECTORY));
    world.create(ingress("one", "web", &["a.test"]));
    world.create(ingress("two", "web", &["b.test"]));
    world.settle();
    let first = certificate(&world, "web");
    assert!(first.is_string(), "{:?}", world.list("events"));
    assert_eq!(orders.borrow().last().unwrap(), "a.test b.test");
    assert!(world.get(INGRESSES, "default", "web-acme").is_none(), "what answered the authority is gone");
    assert_eq!(world.events("CertificateIssued").len(), 1);
    assert!(world.events("CertificateOrdered")[0].contains("has been ordered for Secret `web`"));
    let count = orders.borrow().len();
    // A jump of the clock, for a day in small steps takes long.
    world.now = world.now + 59 * DAY_MS;
    world.settle();
    assert_eq!((certificate(&world, "web"), orders.borrow().len()), (first.clone(), count));
    world.now = world.now + 2 * DAY_MS;
    world.settle();
    assert_ne!(certificate(&world, "web"), first);
    assert_eq!(orders.borrow().len(), count + 1);
    // Fewer hosts need no other certificate, more do; and without its Secret there is a new one.
    world.delete(INGRESSES, "default", "two", Propagation::Background);
    world.settle();
    assert_eq!(orders.borrow().len(), count + 1);
    world.delete("secrets", "default", "web", Propagation::Background);
    world.settle();
    assert_eq!(orders.borrow()[count + 1..], ["a.test"]);
    world.edit(INGRESSES, "one", |tree| tree["spec"]["tls"][0]["hosts"] = json!(["a.test", "c.test"]));
    world.settle();
    assert_eq!(orders.borrow()[count + 2..], ["a.test c.test"]);
}

#[test]
fn a_refused_order_is_tried_again_ever_more_rarely_and_told() {
    let (mut world, orders) = world(Some(DIRECTORY));
    world.create(ingress("one", "web", &["bad.test"]));
    for (minutes, count) in [(1, 1), (3, 1), (2, 2), (8, 2), (2, 3), (18, 3), (2, 4)] {
        world.pass(minutes * MINUTE_MS);
        assert_eq!(orders.borrow().len(), count, "after {minutes} more minutes");
    }
    let told = world.events("CertificateFailed");
    assert!(told.iter().any(|message| message.contains("nobody answers there; the next attempt is at")), "{told:?}");
    // Another leader knows it from the Ingress that stands for the attempts.
    let record = world.get(INGRESSES, "default", "web-acme").unwrap();
    assert_eq!(meta::annotation(&record, "dhow.dev/acme-attempt"), Some("4"));
    // Whoever mends the host need not wait.
    world.edit(INGRESSES, "one", |tree| tree["spec"]["tls"][0]["hosts"] = json!(["good.test"]));
    world.settle();
    assert!(certificate(&world, "web").is_string());
    world.create(ingress("late", "late", &["bad.test"]));
    world.settle();
    let count = orders.borrow().len();
    world.delete(INGRESSES, "default", "late-acme", Propagation::Background);
    world.settle();
    assert_eq!(orders.borrow().len(), count + 1, "to delete the record is to ask for another attempt");
    world.delete(INGRESSES, "default", "late", Propagation::Background);
    world.settle();
    assert!(world.get(INGRESSES, "default", "late-acme").is_none());
}

#[test]
fn an_authority_that_wants_to_be_left_in_peace_is() {
    let (mut world, orders) = world(Some(DIRECTORY));
    let (noted, later) = (orders.clone(), world.now + 60 * MINUTE_MS);
    world.authority = Some(Box::new(move |order| {
        noted.borrow_mut().push(order.secret.to_string());
        Err(("too many certificates", Some(later)))
    }));
    world.create(ingress("one", "web", &["a.test"]));
    world.pass(58 * MINUTE_MS);
    assert_eq!(orders.borrow().len(), 1);
    world.pass(3 * MINUTE_MS);
    assert_eq!(orders.borrow().len(), 2);
}

#[test]
fn nothing_is_ordered_that_nobody_asked_for_or_that_is_not_ours() {
    let by_hand = json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": "web", "namespace": "default"}, "data": {"tls.crt": "b3duCg==", "tls.key": "b3duCg=="}});
    let other_class = json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "other"},
        "spec": {"controller": "example.com/ingress"}});
    let cert_manager = |tree: &mut Tree| {
        tree["metadata"]["annotations"] = json!({"cert-manager.io/cluster-issuer": "letsencrypt"});
    };
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "certificates.cert-manager.io"}, "spec": {"group": "cert-manager.io", "scope": "Namespaced",
            "names": {"kind": "Certificate", "plural": "certificates"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}});
    type Change<'a> = &'a dyn Fn(&mut Tree);
    type Case<'a> = (&'a str, Option<&'a str>, Option<&'a Tree>, Change<'a>, usize, &'a str);
    let cases: [Case<'_>; 9] = [
        ("plain", Some(DIRECTORY), None, &|_| {}, 1, "CertificateIssued"),
        ("no authority", None, None, &|_| {}, 0, "NoCertificateAuthority"),
        (
            "no wish",
            Some(DIRECTORY),
            None,
            &|tree| tree["metadata"]["annotations"] = json!({}),
            0,
            "MissingCertificate",
        ),
        ("made by hand", Some(DIRECTORY), Some(&by_hand), &|_| {}, 0, "ForeignSecret"),
        (
            "other class",
            Some(DIRECTORY),
            Some(&other_class),
            &|tree| tree["spec"]["ingressClassName"] = json!("other"),
            0,
            "",
        ),
        (
            "star",
            Some(DIRECTORY),
            None,
            &|tree| tree["spec"]["tls"][0]["hosts"] = json!(["*.a.test"]),
            0,
            "UnsupportedHost",
        ),
        (
            "no Secret",
            Some(DIRECTORY),
            None,
            &|tree| tree["spec"]["tls"] = json!([{"hosts": ["a.test"]}]),
            0,
            "IncompleteTls",
        ),
        ("cert-manager's", Some(DIRECTORY), None, &cert_manager, 1, "CertificateIssued"),
        ("cert-manager is there", Some(DIRECTORY), Some(&definition), &cert_manager, 0, ""),
    ];
    for (what, directory, other, change, count, reason) in cases {
        let (mut world, orders) = world(directory);
        if let Some(other) = other {
            world.create(other.clone());
        }
        let mut tree = ingress("one", "web", &["a.test"]);
        change(&mut tree);
        world.create(tree);
        world.settle();
        assert_eq!(orders.borrow().len(), count, "{what}");
        let told: Vec<String> =
            world.list("events").iter().map(|event| meta::text(event, "reason").to_owned()).collect();
        assert!(reason.is_empty() || told.iter().any(|told| told == reason), "{what}: {told:?}");
        let is_missed = told.iter().any(|told| told == "MissingCertificate");
        assert_eq!(is_missed, reason == "MissingCertificate", "{what}: who is asked for it tells more");
        assert!(count > 0 || certificate(&world, "web") == other.map_or(Tree::Null, |o| o["data"]["tls.crt"].clone()));
    }
}

#[test]
fn a_gateway_gets_certificates_for_its_listeners() {
    const GROUP: &str = "gateway.networking.k8s.io";
    let (mut world, orders) = world(Some(DIRECTORY));
    for (plural, kind, scope) in [("gatewayclasses", "GatewayClass", "Cluster"), ("gateways", "Gateway", "Namespaced")]
    {
        let open = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        world.create(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{GROUP}"),
                "annotations": {"api-approved.kubernetes.io": "https://example.com"}},
            "spec": {"group": GROUP, "scope": scope, "names": {"plural": plural, "kind": kind},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": open},
                    "subresources": {"status": {}}}]}}));
    }
    // The class comes by itself.
    world.settle();
    let tls = json!({"certificateRefs": [{"name": "web"}]});
    let listener = json!({"name": "a", "port": 443, "protocol": "HTTPS", "hostname": "a.test", "tls": tls});
    world.create(json!({"apiVersion": format!("{GROUP}/v1"), "kind": "Gateway",
        "metadata": {"name": "gate", "namespace": "default", "annotations": {"dhow.dev/acme": "true"}},
        "spec": {"gatewayClassName": "dhow", "listeners": [listener]}}));
    world.settle();
    assert_eq!(*orders.borrow(), ["a.test"]);
    assert!(certificate(&world, "web").is_string());
    let told =
        world.list("events").into_iter().find(|event| meta::text(event, "reason") == "CertificateIssued").unwrap();
    assert_eq!(meta::text(&told, "involvedObject.kind"), "Gateway");
}

#[test]
fn no_certificate_is_ordered_for_the_host_of_another_namespace() {
    let (mut world, orders) = world(Some(DIRECTORY));
    world.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}));
    let mut owner = ingress("web", "web", &["shop.test"]);
    owner["metadata"] = json!({"name": "web", "namespace": "shop"});
    world.create(owner);
    world.pass(MINUTE_MS);
    world.create(ingress("one", "one", &["shop.test"]));
    world.create(ingress("two", "two", &["own.test", "shop.test"]));
    world.settle();
    assert_eq!(*orders.borrow(), ["own.test"]);
    let told = world.events("HostTaken");
    assert!(told.iter().any(|message| message.starts_with("host `shop.test` belongs to namespace `shop`")), "{told:?}");
    assert!(told.iter().any(|message| message.starts_with("no certificate is ordered")), "{told:?}");
    world.delete(INGRESSES, "shop", "web", Propagation::Background);
    world.settle();
    assert!(certificate(&world, "one").is_string(), "the host is free again");
}
