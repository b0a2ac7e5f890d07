//! Servers that wait for optimized code, or run the slower code of a quick compile.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::{Snapshot, condition, message};
use crate::text::{quoted, sentence};
use dhow_api::meta;
use dhow_controllers::ObservedPod;
use dhow_health::code;
use std::collections::BTreeSet;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let extras = cluster.observed.pods().filter(|pod| pod.is_active() && cluster.observed.is_extra(*pod));
    let replacing: BTreeSet<&str> = extras.filter_map(ObservedPod::controller).collect();
    for view in cluster.observed.pods().filter(|pod| pod.is_active() && !cluster.observed.is_extra(*pod)) {
        let object = view.object();
        if !std::str::from_utf8(object.json()).is_ok_and(|json| json.contains(code::CONDITION)) {
            continue;
        }
        let pod = object.only("status");
        let subject = cluster.subject_of(view);
        let Some(state) = condition(&pod, code::CONDITION, "True") else { continue };
        let running = Problem::expected("QuickCode", "Runs unoptimized code");
        let note = match meta::text(state, "reason") {
            code::WAITING => Problem::expected("AwaitsCode", "The rollout waits while the old Pods serve")
                .next(format!("It continues within {} s.", code::WAIT_MAX_MS / 1000)),
            _ if !view.is_ready() => continue,
            code::OPTIMIZING => running.next("Check again in a few minutes."),
            code::RESTART_NEEDED if view.controller().is_some_and(|set| replacing.contains(set)) => {
                running.next("Optimized code is ready, and Dhow is replacing the Pods. Check again in a few minutes.")
            }
            code::RESTART_NEEDED => {
                let failure = failed_replacement(cluster, view).map(|why| sentence(why) + " ").unwrap_or_default();
                running.next(format!("{failure}Optimized code is ready: {}.", restart(&subject)))
            }
            _ => running.next(format!("If the cause is the node, repair it and {}.", restart(&subject))),
        };
        found.add_to(subject, Problem { pods: vec![object.key.name.to_string()], ..note.stated_in(state) });
    }
}

/// Returns why the ReplicaSet of a Pod has given up replacing it.
fn failed_replacement<'a>(cluster: &'a Snapshot, pod: ObservedPod<'_>) -> Option<&'a str> {
    let set = cluster.controller_of(&pod.object().only("metadata"))?;
    let failure = condition(set, code::CONDITION, "True")?;
    (meta::time(failure, "lastTransitionTime")? >= pod.created()).then(|| message(failure))
}

fn restart(Ref { kind, namespace, name, .. }: &Ref) -> String {
    if !matches!(kind.as_str(), "Deployment" | "StatefulSet" | "DaemonSet") {
        return "replace the Pod".to_owned();
    }
    format!("run `dhow rollout restart -n {} {}/{}`", quoted(namespace), kind.to_lowercase(), quoted(name))
}
