//! Tables of what nodes and tenants may read and push.

use super::*;
use crate::access::authorize::authorize;
use crate::access::user::NODES;
use crate::request::{Query, RequestInfo};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dhow_net_types::{INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, ISOLATION_LABEL, ISOLATION_STRICT};
use dhow_state::{Expect, HistoryMax, Op, State, Txn};
use serde_json::json;

fn put(state: &mut State, resource: &str, name: &str, mut tree: Tree) {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    tree["metadata"]["name"] = name.into();
    tree["metadata"]["namespace"] = namespace.into();
    let (key, value) = (Key::new(resource, namespace, name), tree.to_string().into());
    state.apply(state.index() + 1, &Txn::one(Op::Put { key, value, expect: Expect::Any, expires: None })).unwrap();
}

fn labeled(key: &str, value: &str) -> Tree {
    json!({"metadata": {"labels": {key: value}}})
}

fn agent(name: &str) -> User {
    User::authenticated(format!("system:node:{name}"), [NODES.to_owned()])
}

fn may(state: &State, user: &User, method: &str, target: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    authorize(user, &RequestInfo::parse(method, path, &Query::parse(query)), state).is_ok()
}

/// The namespace `a` has strict isolation. `n1` runs its Pod, and `n2` one of `b` that names an image of `a`.
fn cluster() -> State {
    let mut state = State::new(HistoryMax::default());
    put(&mut state, "namespaces", "a", labeled(ISOLATION_LABEL, ISOLATION_STRICT));
    put(&mut state, "namespaces", "b", json!({}));
    let spec = json!({"nodeName": "n1", "serviceAccountName": "web",
        "containers": [{"image": "a/web:1"}, {"image": "example.com/far:1"}],
        "initContainers": [{"image": "b/shared@sha256:0"}], "volumes": [{"image": {"reference": "files"}}]});
    put(&mut state, "pods", "a/own", json!({"metadata": {"labels": {"app": "web"}}, "spec": spec}));
    put(&mut state, "pods", "b/other", json!({"spec": {"nodeName": "n2", "containers": [{"image": "a/web:1"}]}}));
    state
}

#[test]
fn a_node_reads_only_its_own_pods_and_their_accounts_and_images() {
    let state = cluster();
    for (node, path, want) in [
        ("n1", "/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dn1", true),
        ("n1", "/api/v1/pods", false),
        ("n1", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn2", false),
        ("n1", "/api/v1/pods?fieldSelector=spec.nodeName!%3Dn1", false),
        ("n1", r"/api/v1/pods?fieldSelector=metadata.name!%3Dx\,spec.nodeName%3Dn1", false),
        ("n1", "/api/v1/namespaces/a/pods/own", true),
        ("n1", "/api/v1/namespaces/b/pods/other", false),
        ("n1", "/api/v1/watch/namespaces/a/pods/own", false),
        ("n1", "/api/v1/namespaces/a/serviceaccounts/web", true),
        ("n1", "/api/v1/namespaces/a/serviceaccounts/own", false),
        ("n1", "/api/v1/serviceaccounts", false),
        ("n1", "/api/v1/endpoints", false),
        ("n1", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1", true),
        ("n1", "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n2", false),
        ("n1", "/api/v1/persistentvolumes?watch=1", true),
        ("n1", "/api/v1/nodes?watch=1", true),
        ("n1", "/v2/", true),
        ("n1", "/v2/_catalog", false),
        ("n1", "/v2/a/web/manifests/1", true),
        ("n1", "/v2/a/web/referrers/sha256:0", true),
        ("n1", "/v2/a/web/tags/list", false),
        ("n1", "/v2/a/we/manifests/1", false),
        ("n1", "/v2/a/web/manifests/x/manifests/1", false),
        ("n1", "/v2/b/shared/blobs/sha256:0", true),
        ("n1", "/v2/files/manifests/latest", true),
        ("n1", "/v2/example.com/far/manifests/1", false),
        ("n2", "/v2/files/manifests/latest", false),
        ("n2", "/v2/a/web/manifests/1", false),
        ("n2", "/v2/kube-system/dhow-release/manifests/1", true),
        ("n2", "/v2/kube-system/dhow-release/blobs/sha256:0", true),
        ("n2", "/v2/kube-system/dhow-release/tags/list", false),
        ("n2", "/v2/kube-system/other/manifests/1", false),
    ] {
        assert_eq!(may(&state, &agent(node), "GET", path), want, "{node} {path}");
    }
    assert!(!may(&state, &agent("n1"), "PUT", "/v2/kube-system/dhow-release/manifests/1"));
}

#[test]
fn the_address_of_a_control_node_means_the_cluster_registry() {
    let mut state = cluster();
    let member = json!({"address": "192.0.2.1:6443", "names": ["api.example"], "host": "m1"});
    put(&mut state, crate::access::authorize::MEMBERS, "1", json!({"spec": member}));
    for (host, want) in [
        ("192.0.2.1:6443", true),
        ("127.0.0.1:6443", true),
        ("m1:6443", true),
        ("API.example:6443", true),
        ("api.example", true),
        ("api.example:5000", false),
        ("192.0.2.1", false),
        ("192.0.2.2:6443", false),
        ("localhost:5000", false),
    ] {
        let image = format!("{host}/a/full:1");
        put(&mut state, "pods", "a/full", json!({"spec": {"nodeName": "n1", "containers": [{"image": image}]}}));
        assert_eq!(may(&state, &agent("n1"), "GET", "/v2/a/full/manifests/1"), want, "{host}");
        assert_eq!(crate::access::registry::owner_of_image(&image, &state), want.then_some("a"), "{host}");
    }
}

#[test]
fn a_strict_namespace_owns_its_repositories() {
    let mut state = cluster();
    let urls = |url: &str| json!({"verbs": ["*"], "nonResourceURLs": [url]});
    let pods = json!({"verbs": ["create"], "apiGroups": [""], "resources": ["pods"]});
    let grants =
        [("", "wide", urls("/v2/*")), ("", "ci", urls("/v2/a/*")), ("a/", "ann", pods.clone()), ("b/", "bob", pods)];
    for (namespace, user, rule) in grants {
        put(&mut state, "clusterroles.rbac.authorization.k8s.io", user, json!({"rules": [rule]}));
        let resource = if namespace.is_empty() { "clusterrolebindings" } else { "rolebindings" };
        let binding =
            json!({"roleRef": {"kind": "ClusterRole", "name": user}, "subjects": [{"kind": "User", "name": user}]});
        put(&mut state, &format!("{resource}.rbac.authorization.k8s.io"), &format!("{namespace}{user}"), binding);
    }
    for (user, method, path, want) in [
        ("wide", "PUT", "/v2/b/web/manifests/1", true),
        ("wide", "PUT", "/v2/a/manifests/1", true),
        ("wide", "PUT", "/v2/a/web/manifests/1", false),
        ("wide", "PUT", "/v2//a/web/manifests/1/", false),
        ("wide", "POST", "/v2/a/web/blobs/uploads/", false),
        ("wide", "GET", "/v2/a/web/blobs/sha256:0", false),
        ("wide", "GET", "/v2/a/web/tags/list", false),
        ("wide", "PUT", "/v2/kube-system/dhow-release/manifests/1", false),
        ("wide", "DELETE", "/v2//kube-system/dhow-release/manifests/1/", false),
        ("ann", "PUT", "/v2/kube-system/dhow-release/manifests/1", false),
        ("ci", "PUT", "/v2/a/web/manifests/1", true),
        ("ann", "PATCH", "/v2/a/web/blobs/uploads/1", true),
        ("ann", "PUT", "/v2/b/web/manifests/1", false),
        ("bob", "GET", "/v2/a/web/manifests/1", false),
        ("bob", "PUT", "/v2/b/web/manifests/1", false),
    ] {
        assert_eq!(may(&state, &User::authenticated(user, []), method, path), want, "{user} {method} {path}");
    }
}

#[test]
fn only_selected_nodes_read_keys_and_only_from_fitting_secrets() {
    let mut state = cluster();
    put(&mut state, "ingressclasses.networking.k8s.io", "dhow", json!({"spec": {"controller": "dhow.dev/ingress"}}));
    let paths =
        json!([{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "s", "port": {"number": 80}}}}]);
    let annotations =
        json!({"nginx.ingress.kubernetes.io/auth-type": "basic", "nginx.ingress.kubernetes.io/auth-secret": "users"});
    let spec =
        json!({"ingressClassName": "dhow", "tls": [{"secretName": "key"}], "rules": [{"http": {"paths": paths}}]});
    put(
        &mut state,
        "ingresses.networking.k8s.io",
        "b/i",
        json!({"metadata": {"annotations": annotations}, "spec": spec}),
    );
    let reads = |state: &State, node: &str, name: &str| {
        let by_request = may(state, &agent(node), "GET", &format!("/api/v1/namespaces/b/secrets/{name}"));
        let secret = state.get(&Key::new("secrets", "b", name)).unwrap();
        assert_eq!(may_show_secret(&agent(node), secret, state), by_request, "an open watch shows the same");
        by_request
    };
    let (pair, plain) = (json!({"tls.crt": "", "tls.key": ""}), STANDARD.encode("hunter2"));
    for (name, kind, data, want) in [
        ("key", "Opaque", json!({"password": plain}), false),
        ("key", "Opaque", json!({"auth": plain}), false),
        ("key", "kubernetes.io/service-account-token", pair.clone(), false),
        ("key", "Opaque", pair.clone(), true),
        ("key", "example.com/tls", pair.clone(), true),
        ("key", "example.com/tls", json!({"password": plain}), false),
        ("users", "example.com/htpasswd", json!({"auth": plain}), true),
        ("users", "bootstrap.kubernetes.io/token", json!({"auth": plain}), false),
        ("key", "kubernetes.io/tls", pair.clone(), true),
        ("users", "kubernetes.io/tls", pair, false),
        ("users", "Opaque", json!({"password": plain}), false),
        ("users", "Opaque", json!({"ann": STANDARD.encode("$apr1$a$b"), "bob": STANDARD.encode("$6$a$b")}), true),
        ("users", "Opaque", json!({"auth": plain}), true),
    ] {
        put(&mut state, "secrets", &format!("b/{name}"), json!({"type": kind, "data": data}));
        assert_eq!(reads(&state, "n1", name), want, "{name} {kind} {data}");
    }
    put(&mut state, "namespaces", "kube-system", labeled(INGRESS_RESTRICTED_LABEL, "selected"));
    put(&mut state, "nodes", "n1", labeled(INGRESS_NODE_LABEL, "true"));
    put(&mut state, "nodes", "n2", labeled(INGRESS_NODE_LABEL, "false"));
    for (node, want) in [("n1", true), ("n2", false), ("gone", false)] {
        assert_eq!([reads(&state, node, "key"), reads(&state, node, "users")], [want; 2], "{node}");
    }
}

#[test]
fn a_claim_is_true_only_of_a_pod_that_is_bound_to_the_node() {
    let state = cluster();
    for (node, namespace, account, labels, want) in [
        ("n1", "a", "web", json!({"app": "web"}), true),
        ("n2", "a", "web", json!({"app": "web"}), false),
        ("n1", "b", "web", json!({"app": "web"}), false),
        ("n1", "a", "admin", json!({"app": "web"}), false),
        ("n1", "a", "web", json!({"app": "web", "trusted": "yes"}), false),
        ("n1", "a", "web", json!({}), false),
    ] {
        let claim = json!({"node": node, "namespace": namespace, "serviceAccount": account, "labels": labels});
        assert_eq!(WorkloadClaim::deserialize(&claim).unwrap().is_true(&state), want, "{claim}");
    }
}

#[test]
fn a_node_reads_only_the_templates_of_its_own_pods() {
    let mut state = cluster();
    let of = |owner: &str, hash: &str| json!({"metadata": {"labels": {REVISION_HASH: hash}, "ownerReferences": [{"uid": owner}]}, "spec": {"nodeName": "n1"}});
    put(&mut state, "pods", "a/till", of("till", "1"));
    for (owner, hash, node, want) in
        [("till", "1", "n1", true), ("till", "1", "n2", false), ("till", "2", "n1", false), ("other", "1", "n1", false)]
    {
        put(&mut state, "controllerrevisions.apps", "a/x", of(owner, hash));
        assert_eq!(may(&state, &agent(node), "GET", "/apis/apps/v1/namespaces/a/controllerrevisions/x"), want);
    }
    assert!(!may(&state, &agent("n1"), "GET", "/apis/apps/v1/namespaces/a/controllerrevisions"));
}
