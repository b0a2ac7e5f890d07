//! Tests of server-side apply and managed fields.

use super::*;

fn apply_as(cluster: &mut Cluster, manager: &str, force: bool, config: Tree) -> Result<Tree, ApiError> {
    let kind = Kinds::built_in().by_kind(meta::api_version(&config), meta::kind(&config)).unwrap();
    let name = meta::name(&config).to_owned();
    let apply = Apply { config: &config, manager, force, of: Part::Main };
    cluster.run(|ctx| super::super::apply(ctx, kind, Name { namespace: "default", name: &name }, apply))
}

fn map(data: Tree) -> Tree {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": data})
}

/// Each writer with its fields.
fn owners(tree: &Tree) -> Vec<String> {
    let shown = |entry: &Tree| format!("{} {}", meta::text(entry, "manager"), entry["fieldsV1"]);
    meta::list(tree, "metadata.managedFields").iter().map(shown).collect()
}

#[test]
fn an_apply_creates_changes_and_refuses() {
    let mut cluster = Cluster::new();
    let created = apply_as(&mut cluster, "m1", false, map(json!({"a": "1"}))).unwrap();
    assert_eq!(owners(&created), [r#"m1 {"f:data":{"f:a":{}}}"#]);
    cluster.now = cluster.now + 60_000;
    assert_eq!(apply_as(&mut cluster, "m1", false, map(json!({"a": "1"}))).unwrap(), created, "nothing is written");
    let refused = apply_as(&mut cluster, "m2", false, map(json!({"a": "2"})));
    assert_eq!(refusal(refused), r#"409 Conflict Apply failed with 1 conflict: conflict with "m1": .data.a"#);
    let forced = apply_as(&mut cluster, "m2", true, map(json!({"a": "2"}))).unwrap();
    assert_eq!(owners(&forced), [r#"m2 {"f:data":{"f:a":{}}}"#]);
    let twice =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "finalizers": ["x/a", "x/a"]}});
    assert_eq!(
        refusal(apply_as(&mut cluster, "m1", false, twice)),
        "500  failed to create typed patch object (/c; /v1, Kind=ConfigMap): .metadata.finalizers: duplicate \
         entries for key [=\"x/a\"]"
    );
}

#[test]
fn what_is_stored_in_another_form_is_no_change() {
    let mut cluster = Cluster::new();
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d", "creationTimestamp": null},
        "spec": {
            "selector": {"matchLabels": {"app": "d"}}, "strategy": {},
            "template": {"metadata": {"labels": {"app": "d"}, "creationTimestamp": null},
                "spec": {"containers": [{"name": "c", "image": "c:1", "resources": {}}]}},
        },
        "status": {"replicas": 3},
    });
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"a": "1"}});
    for config in [deployment, secret] {
        let created = apply_as(&mut cluster, "m1", false, config.clone()).unwrap();
        cluster.now = cluster.now + 60_000;
        assert_eq!(apply_as(&mut cluster, "m1", false, config).unwrap(), created);
    }
}

#[test]
fn account_is_kept_of_clients_and_of_the_cluster_where_clients_write() {
    let mut cluster = Cluster::new();
    let own = cluster.create("configmaps", config_map("own")).unwrap();
    assert!(owners(&own).is_empty());
    cluster.by = By::Client("kubectl-create");
    let created = cluster.create("configmaps", config_map("c")).unwrap();
    assert_eq!(owners(&created), [r#"kubectl-create {"f:data":{".":{},"f:a":{}}}"#]);
    cluster.by = By::Client("kubectl-edit");
    let same = cluster.merge("configmaps", "c", json!({"data": {"a": "1"}})).unwrap();
    assert_eq!(same, created);
    let edited = cluster.merge("configmaps", "c", json!({"data": {"a": "2", "b": "2"}})).unwrap();
    assert_eq!(owners(&edited), [r#"kubectl-create {"f:data":{}}"#, r#"kubectl-edit {"f:data":{"f:a":{},"f:b":{}}}"#]);
    cluster.by = By::Cluster;
    let changed = cluster.merge("configmaps", "c", json!({"data": {"b": "3"}})).unwrap();
    assert_eq!(owners(&changed)[0], r#"kube-controller-manager {"f:data":{"f:b":{}}}"#);
    cluster.by = By::Client("x");
    let reset = cluster.merge("configmaps", "c", json!({"metadata": {"managedFields": [{}]}})).unwrap();
    assert!(owners(&reset).is_empty());
}

#[test]
fn the_former_name_of_the_controllers_is_replaced_by_the_next_change() {
    let mut cluster = Cluster::new();
    let mut old = apply_as(&mut cluster, "m1", false, map(json!({"a": "1"}))).unwrap();
    let entry = json!({"manager": "dhow-control", "operation": "Update", "apiVersion": "v1",
        "time": "2026-01-01T12:00:00Z", "fieldsType": "FieldsV1", "fieldsV1": {"f:data": {"f:b": {}}}});
    old["metadata"]["managedFields"].as_array_mut().unwrap().push(entry);
    old["data"]["b"] = "1".into();
    cluster.store("configmaps", "c", &old);
    let stored = cluster.get("configmaps", "c").unwrap();
    assert_eq!(cluster.update("configmaps", "c", stored.clone()).unwrap(), stored);
    let changed = cluster.merge("configmaps", "c", json!({"data": {"c": "1"}})).unwrap();
    assert_eq!(owners(&changed)[1..], [r#"kube-controller-manager {"f:data":{"f:b":{},"f:c":{}}}"#]);
}

#[test]
fn built_in_versions_keep_their_own_paths() {
    let mut cluster = Cluster::new();
    let autoscaler = |version: &str, field: &str, value: Tree| {
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
        json!({"apiVersion": format!("autoscaling/{version}"), "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "h"}, "spec": {"scaleTargetRef": target, "maxReplicas": 3, field: value}})
    };
    let old = autoscaler("v1", "targetCPUUtilizationPercentage", json!(50));
    let created = apply_as(&mut cluster, "m1", false, old.clone()).unwrap();
    assert_eq!(created["metadata"]["managedFields"][0]["apiVersion"], "autoscaling/v1");
    assert_eq!(
        apply_as(&mut cluster, "m1", false, old).unwrap()["metadata"],
        created["metadata"],
        "nothing is written"
    );
    let cpu = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 70}});
    let new = autoscaler("v2", "metrics", json!([{"type": "Resource", "resource": cpu}]));
    assert_eq!(
        refusal(apply_as(&mut cluster, "m2", false, new.clone())),
        r#"409 Conflict Apply failed with 1 conflict: conflict with "m1": .spec.targetCPUUtilizationPercentage"#
    );
    assert_eq!(apply_as(&mut cluster, "m1", false, new.clone()).unwrap()["spec"]["metrics"], new["spec"]["metrics"]);
}
