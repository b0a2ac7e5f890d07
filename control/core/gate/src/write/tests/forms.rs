//! Tests of no-op writes by any client, and of objects stored by older releases.

use super::*;

/// A Deployment as people write it: with values that Go leaves out.
fn deployment() -> Tree {
    json!({"metadata": {"name": "d"}, "spec": {
        "replicas": 1,
        "selector": {"matchLabels": {"app": "d"}},
        "template": {"metadata": {"labels": {"app": "d"}}, "spec": {
            "hostNetwork": false,
            "tolerations": [],
            "containers": [{
                "name": "c", "image": "c:1", "ports": [{"containerPort": 80}],
                "env": [{"name": "P", "value": ""},
                    {"name": "M", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory"}}}],
                "livenessProbe": {"httpGet": {"port": 80}, "initialDelaySeconds": 0},
                "resources": {"limits": {"memory": "0.5Gi"}},
            }],
        }},
    }})
}

/// The same object as Python reads and writes it.
fn with_other_times(tree: &Tree) -> Tree {
    let text = tree.to_string().replace("00Z\"", "00+00:00\"");
    assert_ne!(text, tree.to_string());
    serde_json::from_str(&text).unwrap()
}

#[test]
fn an_object_written_back_is_the_same() {
    let mut cluster = Cluster::new();
    for (resource, name, tree) in [
        ("deployments.apps", "d", deployment()),
        ("configmaps", "c", config_map("c")),
        ("services", "s", service("s", json!({"publishNotReadyAddresses": false}))),
        ("pods", "p", pod("p")),
        (
            "leases.coordination.k8s.io",
            "l",
            json!({"metadata": {"name": "l"}, "spec": {"leaseDurationSeconds": 5,
            "holderIdentity": "a", "renewTime": "2026-01-01T13:00:00.5+01:00"}}),
        ),
    ] {
        let stored = cluster.create(resource, tree).unwrap();
        for written in [stored.clone(), with_other_times(&stored)] {
            assert_eq!(cluster.update(resource, name, written).unwrap(), stored);
        }
        assert_eq!(cluster.get(resource, name).unwrap(), stored, "{resource}");
    }
    let lease = cluster.get("leases.coordination.k8s.io", "l").unwrap();
    assert_eq!(lease["spec"]["renewTime"], "2026-01-01T12:00:00.500000Z");
}

/// What an older release stored has neither a generation more nor a 422 when a client that leaves out empty values, and
/// fields that it does not know, changes a label.
#[test]
fn what_was_stored_before_is_no_change() {
    let mut cluster = Cluster::new();
    let whole = cluster.create("deployments.apps", deployment()).unwrap();
    let pod_now = cluster.create("pods", pod("p")).unwrap();
    for (resource, name, now, spec) in
        [("deployments.apps", "d", whole, "spec.template.spec"), ("pods", "p", pod_now, "spec")]
    {
        let mut old = now.clone();
        meta::set(&mut old, &format!("{spec}.hostNetwork"), false);
        meta::set(&mut old, &format!("{spec}.nodeSelector"), json!({}));
        meta::set(&mut old, &format!("{spec}.misspelt"), 1);
        cluster.store(resource, name, &old);
        let mut new = now.clone();
        meta::remove(&mut new, "metadata.resourceVersion");
        meta::set_label(&mut new, "more", "x");
        let stored = cluster.update(resource, name, new).unwrap();
        assert_eq!(meta::generation(&stored), meta::generation(&now), "{resource}");
        assert_eq!(meta::at(&stored, &format!("{spec}.misspelt")), None);
    }
}

/// `kubectl rollout undo` sends the template as Go's types have it, `kubectl apply` as its author wrote it.
#[test]
fn a_template_that_was_typed_and_one_that_was_written_are_one() {
    let mut cluster = Cluster::new();
    let first = cluster.create("deployments.apps", deployment()).unwrap();
    let template = meta::at(&first, "spec.template").unwrap().clone();
    let back = cluster.patch(
        "deployments.apps",
        "d",
        PatchType::Json,
        json!([
            {"op": "replace", "path": "/spec/template", "value": template},
        ]),
    );
    assert_eq!(back.unwrap(), first);
    assert_eq!(cluster.patch("deployments.apps", "d", PatchType::Strategic, deployment()).unwrap(), first);
}

#[test]
fn a_namespace_does_not_count_where_there_is_none() {
    let mut cluster = Cluster::new();
    let resource = "clusterroles.rbac.authorization.k8s.io";
    let role = json!({"metadata": {"name": "r", "namespace": "default"}, "rules": []});
    let created = cluster.create(resource, role.clone()).unwrap();
    assert_eq!(meta::namespace(&created), "");
    assert_eq!(cluster.update(resource, "r", role).unwrap(), created);
}

#[test]
fn a_hostname_override_is_validated_unless_it_is_stored_already() {
    let mut cluster = Cluster::new();
    let with = |mut tree: Tree, name: &str, flag: &str| {
        tree["spec"]["hostnameOverride"] = name.into();
        tree["spec"][flag] = true.into();
        tree
    };
    for (name, flag, fault) in [
        ("a.b", "setHostnameAsFQDN", "Forbidden: may not be specified when setHostnameAsFQDN is true"),
        ("a.b", "hostNetwork", "Forbidden: may not be specified when hostNetwork is true"),
        ("Not_A name", "enableServiceLinks", "Invalid value: \"Not_A name\": a lowercase RFC 1123 subdomain"),
        (&"a".repeat(65), "enableServiceLinks", "Too long: may not be more than 64 bytes"),
    ] {
        let refused = refusal(cluster.create("pods", with(pod("p"), name, flag)));
        assert!(refused.contains(&format!("spec.hostnameOverride: {fault}")), "{refused}");
    }
    let created = cluster.create("pods", with(pod("p"), "a.b", "enableServiceLinks")).unwrap();
    cluster.store("pods", "p", &with(created, "Not_A name", "enableServiceLinks"));
    cluster.merge("pods", "p", json!({"metadata": {"labels": {"a": "b"}}})).unwrap();
}
