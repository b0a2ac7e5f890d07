//! Decides whether a container that computes without calling the host is stuck.

use dhow_api::site::SCHEDULE;
use dhow_health::stuck::{Duty, Verdict};

use crate::entry::must_complete;
use crate::ephemeral::is_ephemeral;
use crate::k8s::Pod;
use crate::spec;

/// The node's measurements of one container.
#[derive(Clone, Copy, Debug)]
pub struct Observed {
    /// The CPU time since its last call to the host.
    pub cpu_ms: u64,
    /// True once it has taken a client's request or connection on a socket of its own.
    pub has_served: bool,
}

/// Returns the verdict on a container, unless there is nothing to report.
pub fn judge(pod: &Pod, name: &str, observed: Observed) -> Option<Verdict> {
    let container = spec::container(pod, name)?;
    let policy = container.restart_policy.as_deref().or(pod.spec.as_ref()?.restart_policy.as_deref());
    let restarts = policy.is_none_or(|policy| policy == "Always");
    let is_scheduled = pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(SCHEDULE));
    let duty = if !restarts || is_scheduled || must_complete(pod, container) || is_ephemeral(pod, name) {
        Duty::Complete
    } else if observed.has_served {
        Duty::Serve
    } else {
        Duty::Run
    };
    Verdict::of(duty, observed.cpu_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_server_is_stuck_soon_a_worker_is_noted_late_and_a_job_never() {
        use Verdict::{LongComputation, NotServing};
        let one = json!([{"name": "c"}]);
        let deployed = json!({"metadata": {}, "spec": {"containers": one}});
        let once = json!({"metadata": {}, "spec": {"containers": one, "restartPolicy": "OnFailure"}});
        let scheduled = json!({"metadata": {"annotations": {SCHEDULE: "@hourly"}}, "spec": {"containers": one}});
        let init = json!({"metadata": {}, "spec": {"containers": [], "initContainers": one}});
        let sidecars = json!([{"name": "c", "restartPolicy": "Always"}]);
        let sidecar =
            json!({"metadata": {}, "spec": {"containers": [], "initContainers": sidecars, "restartPolicy": "Never"}});
        for (tree, has_served, seconds, expected) in [
            (&deployed, true, 9, None),
            (&deployed, true, 10, Some(NotServing)),
            (&deployed, true, 500, Some(NotServing)),
            (&deployed, false, 119, None),
            (&deployed, false, 120, Some(LongComputation)),
            (&sidecar, true, 10, Some(NotServing)),
            (&once, false, 9_000, None),
            // It offers metrics while it computes.
            (&once, true, 9_000, None),
            (&scheduled, false, 9_000, None),
            (&init, false, 9_000, None),
        ] {
            let pod: Pod = serde_json::from_value(tree.clone()).unwrap();
            let verdict = judge(&pod, "c", Observed { cpu_ms: seconds * 1000, has_served });
            assert_eq!(verdict, expected, "{tree} {has_served} {seconds}");
        }
    }
}
