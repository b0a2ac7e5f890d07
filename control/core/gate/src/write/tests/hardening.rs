//! Tests of the labels, log sources and problems of a hardened cluster.

use super::*;
use crate::access::hardening::{is_on, node_problems, unlabelled_namespaces};
use crate::access::log_sources::LogSources;
use dhow_net_types::{HARDENED_LABEL, INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, ISOLATION_LABEL};

fn labels(labels: Tree) -> Tree {
    json!({"metadata": {"labels": labels}})
}

fn hardened() -> Cluster {
    let mut cluster = Cluster::new();
    let system = json!({"metadata": {"name": "kube-system", "labels": {HARDENED_LABEL: "true"}}});
    cluster.create("namespaces", system).unwrap();
    cluster
}

#[test]
fn namespaces_are_strict_until_hardening_is_turned_off_explicitly() {
    let mut cluster = hardened();
    let isolation = |tree: Result<Tree, ApiError>| tree.unwrap()["metadata"]["labels"][ISOLATION_LABEL].clone();
    assert_eq!(isolation(cluster.create("namespaces", json!({"metadata": {"name": "a"}}))), "strict");
    assert_eq!(unlabelled_namespaces(&cluster.state), ["default"]);
    for (value, want) in [(json!("none"), "none"), (Tree::Null, "strict")] {
        assert_eq!(isolation(cluster.merge("namespaces", "a", labels(json!({ISOLATION_LABEL: value})))), want);
    }
    let bare = cluster.update("namespaces", "kube-system", json!({"metadata": {"name": "kube-system"}})).unwrap();
    assert!(is_on(&cluster.state) && meta::label(&bare, INGRESS_RESTRICTED_LABEL).is_some());
    let refused = cluster.merge("namespaces", "kube-system", labels(json!({HARDENED_LABEL: "yes"}))).unwrap_err();
    assert!(refused.message.contains("must be `true` or `false`"), "{}", refused.message);
    cluster.merge("namespaces", "kube-system", labels(json!({HARDENED_LABEL: "false"}))).unwrap();
    assert_eq!(isolation(cluster.create("namespaces", json!({"metadata": {"name": "b"}}))), Tree::Null);
}

#[test]
fn a_node_answers_log_searches_only_for_what_it_has_run() {
    for (mut cluster, is_open) in [(Cluster::new(), true), (hardened(), false)] {
        let [live, gone] = [("live", "n1"), ("gone", "n2")].map(|(name, node)| {
            cluster.create("nodes", json!({"metadata": {"name": node}})).unwrap();
            let spec = json!({"nodeName": node, "terminationGracePeriodSeconds": 0,
                "containers": [{"name": "c", "image": "i"}]});
            cluster.create("pods", json!({"metadata": {"name": name}, "spec": spec})).unwrap()
        });
        cluster.delete("pods", "gone", &DeleteOptions::default()).unwrap();
        assert!(cluster.get("pods", "gone").is_none());
        let sources = LogSources::find(&cluster.state, |_| true);
        assert_eq!(["n1", "n2", "n3"].map(|node| sources.includes(node)), [true, true, is_open]);
        for (node, pod, want) in
            [("n1", &live, true), ("n2", &live, false), ("n2", &gone, true), ("n3", &gone, is_open)]
        {
            let name = Name { namespace: "default", name: meta::name(pod) };
            assert_eq!(sources.allows(node, name, meta::uid(pod), &cluster.state), want, "{node} {name:?}");
        }
        let others = LogSources::find(&cluster.state, |namespace| namespace == "kube-system");
        assert_eq!(["n1", "n2"].map(|node| others.includes(node)), [is_open; 2]);
    }
}

#[test]
fn old_agents_and_missing_ingress_nodes_are_problems() {
    let mut cluster = hardened();
    for (name, features) in [("new", "prefetch,hardening"), ("old", "prefetch")] {
        let node = json!({"metadata": {"name": name, "annotations": {"dhow.dev/volume-features": features}}});
        cluster.create("nodes", node).unwrap();
    }
    let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    cluster.create("ingresses.networking.k8s.io", json!({"metadata": {"name": "web"}, "spec": spec})).unwrap();
    let problems = node_problems(&cluster.state);
    assert!(problems[0].contains("(old)") && problems[1].starts_with("no node serves"), "{problems:?}");
    cluster.merge("nodes", "new", labels(json!({INGRESS_NODE_LABEL: "true"}))).unwrap();
    assert_eq!(node_problems(&cluster.state), problems[..1]);
}
