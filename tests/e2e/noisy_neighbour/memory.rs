//! Guests that make the node hold memory for them.

use serde_json::json;

use super::Teams;

pub(super) fn hoarded_handles(teams: &Teams) {
    teams.noisy.dhow(&["push", "tests/guests/hoard.wasm", "team-b/hoard:1"]);
    for case in ["p2-fields", "cluster-buckets", "p2-sockets"] {
        let resources = json!({"limits": {"memory": "32Mi"}});
        let container = json!({"name": "c", "image": "team-b/hoard:1", "args": [case], "resources": resources});
        let metadata = json!({"name": case, "annotations": {"dhow.dev/keyvalue": "cluster"}});
        let spec = json!({"containers": [container], "restartPolicy": "Never"});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        teams.noisy.create_objects(&pod.to_string());
    }
    for pod in ["p2-fields", "cluster-buckets"] {
        teams.noisy.wait_for(&["get", "pod", pod], "OOMKilled");
    }
    teams.noisy.wait_until_ready("p2-sockets");
    teams.noisy.wait_for(&["logs", "p2-sockets"], "OutOfMemory");
    teams.check_quiet_team();
    teams.noisy.kubectl(&["delete", "pods", "p2-fields", "cluster-buckets", "p2-sockets", "--wait=false"]);
}
