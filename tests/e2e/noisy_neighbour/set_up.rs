//! Pods that are small, but expensive to set up.

use serde_json::{Map, json};

use super::Teams;

pub(super) fn many_variables(teams: &Teams) {
    let data: Map<_, _> = (0..50_000).map(|number| (format!("k{number}"), json!(""))).collect();
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "many"}, "data": data});
    teams.noisy.create_objects(&object.to_string());
    for (name, copies) in [("large", 2), ("too-large", 3)] {
        let source = |number| json!({"prefix": format!("p{number}"), "configMapRef": {"name": "many"}});
        let sources: Vec<_> = (0..copies).map(source).collect();
        let spec = json!({"containers": [{"name": "c", "image": "hello-http:1.0", "envFrom": sources}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        teams.noisy.create_objects(&pod.to_string());
    }
    teams.check_quiet_team();
    teams.noisy.wait_until_ready("large");
    teams.noisy.wait_for(&["get", "pod", "too-large", "-o", "json"], "at most 100000 environment variables");
    teams.noisy.kubectl(&["delete", "pod/large", "pod/too-large", "configmap/many", "--wait=false"]);
}

pub(super) fn one_secret_under_many_paths(teams: &Teams) {
    let value = teams.cluster.file("key", &vec![b'x'; 1_000_000]);
    teams.noisy.kubectl(&["create", "secret", "generic", "big", "--from-file", &value]);
    let items: Vec<_> = (0..500).map(|number| json!({"key": "key", "path": format!("f{number}")})).collect();
    let container = json!({
        "name": "c",
        "image": "hello-http:1.0",
        "resources": {"limits": {"memory": "32Mi"}},
        "volumeMounts": [{"name": "v", "mountPath": "/v"}],
    });
    let spec =
        json!({"containers": [container], "volumes": [{"name": "v", "secret": {"secretName": "big", "items": items}}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "paths"}, "spec": spec});
    teams.noisy.create_objects(&pod.to_string());
    teams.noisy.wait_for(&["get", "events"], "exceed its limit of 32 MiB");
    teams.check_quiet_team();
    teams.noisy.kubectl(&["delete", "pod/paths", "secret/big", "--wait=false"]);
}
