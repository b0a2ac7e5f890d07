//! CertificateSigningRequests: signing after approval, and cleanup.

use crate::world::World;
use dhow_api::Tree;
use serde_json::json;

const RESOURCE: &str = "certificatesigningrequests.certificates.k8s.io";
const HOUR_MS: u64 = 3600 * 1000;

fn decide(world: &mut World, name: &str, decision: &str) {
    let mut request = world.get(RESOURCE, "", name).unwrap();
    let at = world.now.to_rfc3339();
    request["status"]["conditions"] = json!([{"type": decision, "status": "True", "lastUpdateTime": at}]);
    world.update_status(request).unwrap();
    world.settle();
}

#[test]
fn requests_are_signed_once_approved_and_go_when_nobody_needs_them() {
    let mut world = World::new(1, &[]);
    for (name, signer) in [
        ("good", "kubernetes.io/kube-apiserver-client"),
        ("denied", "kubernetes.io/kube-apiserver-client"),
        ("forgotten", "kubernetes.io/kube-apiserver-client"),
        ("foreign", "example.com/signer"),
    ] {
        world.create(json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name},
            "spec": {"request": "QQ==", "signerName": signer, "usages": ["client auth"]}}));
    }
    world.settle();
    let certificate =
        |world: &World, name: &str| world.get(RESOURCE, "", name).unwrap()["status"]["certificate"].clone();
    assert_eq!(certificate(&world, "good"), Tree::Null, "nobody has approved it");
    decide(&mut world, "good", "Approved");
    decide(&mut world, "denied", "Denied");
    decide(&mut world, "foreign", "Approved");
    assert_eq!(certificate(&world, "good"), "certificate of good");
    assert_eq!((certificate(&world, "denied"), certificate(&world, "foreign")), (Tree::Null, Tree::Null));
    assert_eq!(world.count("csrsigning-controller", "UpdateStatus"), 1);
    for (hours, left) in [(0, 4), (1, 2), (22, 2), (1, 0)] {
        world.now = world.now + hours * HOUR_MS;
        world.pass(200);
        assert_eq!(world.list(RESOURCE).len(), left, "after {hours} more hours");
    }
}

#[test]
fn requests_of_kubelets_are_approved_by_themselves_or_tried_again() {
    let mut world = World::new(1, &[]);
    for (name, labels, signer) in [
        ("own", json!({"automatic": "yes"}), "kubernetes.io/kube-apiserver-client-kubelet"),
        ("stranger", json!({}), "kubernetes.io/kube-apiserver-client-kubelet"),
        ("serving", json!({"automatic": "yes"}), "kubernetes.io/kubelet-serving"),
    ] {
        world.create(json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
            "metadata": {"name": name, "labels": labels},
            "spec": {"request": "QQ==", "signerName": signer, "usages": ["client auth"]}}));
    }
    world.settle();
    let certificate = |name: &str| world.get(RESOURCE, "", name).unwrap()["status"]["certificate"].clone();
    assert_eq!(certificate("own"), "certificate of own");
    assert_eq!((certificate("stranger"), certificate("serving")), (Tree::Null, Tree::Null));
    // The requester may be given the leave meanwhile; it costs two attempts a minute.
    world.forget_counts();
    world.pass(300_000);
    let tries = world.count("csrsigning-controller", "Approve");
    assert!((9..=12).contains(&tries), "{tries}");
}
