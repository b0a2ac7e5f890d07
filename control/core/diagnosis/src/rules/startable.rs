//! Workloads that run now, but whose next Pod would not start. A control node has asked admission and the registry.

use super::workloads;
use crate::findings::Findings;
use crate::kinds::WORKLOADS;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Gap, Snapshot};
use crate::text::some;
use dhow_api::{Tree, meta};

const CHECK: &str = "whether workloads could start again";

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let answer = match &cluster.startable {
        Ok(answer) => answer,
        // An older control node answers with either. A user who is refused cannot list Pods, which the report says.
        Err(Gap::Forbidden | Gap::NotFound) => return,
        Err(gap) => return found.skip(CHECK, gap),
    };
    let late = some(meta::list(answer, "unchecked").iter().filter_map(Tree::as_str));
    if !late.is_empty() {
        found.skip(CHECK, &Gap::Failed(format!("the control node ran out of time in these namespaces: {late}")));
    }
    for source in WORKLOADS.into_iter().flat_map(|kind| cluster.all(kind)) {
        let Some(obstacles) = answer["workloads"].get(meta::uid(source)) else { continue };
        let workload = match (meta::kind(source), cluster.controller_of(source)) {
            ("Job", Some(_)) => continue,
            ("ReplicaSet", Some(deployment)) => deployment,
            _ => source,
        };
        if !is_in_service(cluster, source, workload) {
            continue;
        }
        if let Some(refusal) = obstacles["refusal"].as_str()
            && !has_failed(cluster, found, workload, "PodsRefused")
        {
            let problem = Problem::warning("NewPodsRefused", "New Pods would be refused")
                .cause(refusal)
                .next(workloads::refusal(refusal).next);
            found.add(workload, problem.view(View::Yaml));
        }
        let missing = meta::list(obstacles, "missingImages").iter().filter_map(Tree::as_str);
        let missing = some(missing.map(|image| format!("`{image}`")));
        if !missing.is_empty() && !has_failed(cluster, found, workload, "ImagePullFailed") {
            let problem = Problem::warning("MissingImage", "New Pods may not get their image")
                .cause(format!(
                    "The cluster's registry lacks {missing}. Only a node that still has it can start a Pod."
                ))
                .next("Push the image again, or deploy another one.");
            found.add(workload, problem.view(View::Yaml));
        }
    }
}

/// Checks that the template has ready Pods, or that Pods can be started from it at any time. The Pods of any other
/// workload show their faults themselves.
fn is_in_service(cluster: &Snapshot, source: &Tree, workload: &Tree) -> bool {
    let scales_it = |scaler: &Tree| {
        let target = &scaler["spec"]["scaleTargetRef"];
        target["kind"] == meta::kind(workload) && target["name"] == meta::name(workload)
    };
    match meta::kind(workload) {
        "CronJob" => !meta::truth(workload, "spec.suspend"),
        "Job" => meta::int(workload, "status.ready") > Some(0),
        _ if workloads::desired(workload) > 0 => workloads::ready(source) > 0,
        _ => cluster.within("HorizontalPodAutoscaler", meta::namespace(workload)).any(scales_it),
    }
}

/// Checks whether the fault has already hit a workload, or a running Job of a CronJob.
fn has_failed(cluster: &Snapshot, found: &mut Findings, workload: &Tree, code: &str) -> bool {
    let job = |active: &Tree| cluster.get("Job", meta::namespace(workload), meta::text(active, "name"));
    let mut objects = meta::list(workload, "status.active").iter().filter_map(job).chain([workload]);
    objects.any(|object| found.of(&Ref::of(object)).iter().any(|problem| problem.code == code))
}
