//! Decides which containers should run optimized code, and which may wait for it.

use dhow_api::site::{PREFETCH, SCHEDULE};
use dhow_health::code::{DEVELOPMENT, MAY_WAIT};

use crate::entry::must_complete;
use crate::ephemeral::is_ephemeral;
use crate::k8s::Pod;
use crate::spec;

/// The state of a server that has only the code of a quick compile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuickCode {
    /// It does not start yet.
    Waiting,
    /// It runs while the node optimizes.
    Optimizing,
    /// Optimized code exists, but a command cannot switch to it.
    RestartNeeded,
    /// The node has given up, for this reason.
    Failed(String),
}

/// Returns whether a container is meant to keep running, outside `dhow dev`.
pub fn is_server(pod: &Pod, name: &str) -> bool {
    let (Some(spec), Some(container)) = (&pod.spec, spec::container(pod, name)) else { return false };
    let restarts = spec.restart_policy.as_deref().is_none_or(|policy| policy == "Always");
    let is_scheduled = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(SCHEDULE));
    let is_brief = must_complete(pod, container) || is_ephemeral(pod, name) || is_scheduled;
    (restarts || container.ports.is_some() || is_prefetch(pod)) && !is_brief && label(pod, DEVELOPMENT).is_none()
}

/// Returns whether a start may be delayed. A restart may not, because the Pod's predecessor is gone by then.
pub fn may_wait(pod: &Pod, name: &str, attempt: u32) -> bool {
    // Containers that start together may crash or fail their probes without each other.
    let is_expected = pod.spec.as_ref().is_some_and(|spec| {
        spec.containers.len() > 1 && spec.containers.iter().any(|container| container.name == name)
    });
    attempt == 0 && spec::says(pod, MAY_WAIT, "true") && is_server(pod, name) && (!is_expected || is_prefetch(pod))
}

/// Returns whether a Pod's programs are only compiled. The value `false` is meant for the DaemonSet's annotation.
pub fn is_prefetch(pod: &Pod) -> bool {
    label(pod, PREFETCH).is_some_and(|value| value != "false")
}

fn label<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_first_start_of_a_permitted_server_waits() {
        let one = json!([{"name": "c"}]);
        let two = json!([{"name": "c"}, {"name": "d"}]);
        let sidecar = json!([{"name": "c", "restartPolicy": "Always"}]);
        for (labels, spec, expected) in [
            (json!({}), json!({"containers": one}), (true, true)),
            (json!({DEVELOPMENT: "p"}), json!({"containers": one}), (false, false)),
            (json!({}), json!({"containers": one, "restartPolicy": "Never"}), (false, false)),
            (json!({}), json!({"containers": [], "initContainers": one}), (false, false)),
            (json!({}), json!({"containers": [], "initContainers": sidecar}), (true, true)),
            (json!({}), json!({"containers": two}), (true, false)),
            (json!({PREFETCH: "h"}), json!({"containers": two, "restartPolicy": "OnFailure"}), (true, true)),
        ] {
            let tree = json!({"metadata": {"labels": labels, "annotations": {MAY_WAIT: "true"}}, "spec": spec});
            let mut pod: Pod = serde_json::from_value(tree.clone()).unwrap();
            assert_eq!((is_server(&pod, "c"), may_wait(&pod, "c", 0)), expected, "{tree}");
            assert!(!may_wait(&pod, "c", 1));
            pod.metadata.annotations = None;
            assert!(!may_wait(&pod, "c", 0));
        }
    }
}
