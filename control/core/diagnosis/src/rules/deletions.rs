//! Objects whose deletion does not finish.

use crate::findings::Findings;
use crate::kinds::KINDS;
use crate::report::{Problem, Ref, View};
use crate::snapshot::{Snapshot, message};
use crate::text::some;
use dhow_api::{Tree, meta};

/// Longer than the default grace period of the Pods that a namespace or a claim waits for.
const OVERDUE_MS: u64 = 45_000;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for object in KINDS.iter().filter(|kind| kind.name != "Namespace").flat_map(|kind| cluster.with_deleted(kind.name))
    {
        if let Some(problem) = overdue(cluster, object) {
            found.add(object, problem);
        }
    }
    for namespace in cluster.with_deleted("Namespace").filter(|it| cluster.covers(meta::name(it))) {
        let Some(problem) = overdue(cluster, namespace) else { continue };
        match found.within(meta::name(namespace), problem.code).filter(|_| meta::finalizers(namespace).is_empty()) {
            Some(cause) => _ = cause.affects.insert(Ref::of(namespace)),
            None => found.add(namespace, problem),
        }
    }
}

pub(super) fn overdue(cluster: &Snapshot, object: &Tree) -> Option<Problem> {
    meta::deletion_timestamp(object).filter(|since| cluster.now.ms_since(*since) >= OVERDUE_MS)?;
    let problem = Problem::warning("DeletionStuck", "The deletion does not finish")
        .since(meta::deletion_timestamp(object))
        .view(View::Yaml);
    let finalizers = meta::finalizers(object);
    let users = cluster.observed.pods_with(object);
    Some(match meta::kind(object) {
        "PersistentVolumeClaim" if !users.is_empty() => problem
            .cause(format!("These Pods still use the claim: {}", some(users.iter().map(|pod| &pod.object().key.name))))
            .next("Delete them, or remove the volume from their workload."),
        "Pod" if finalizers.is_empty() => problem
            .cause(format!(
                "Node `{}` has not confirmed that the Pod has stopped.",
                meta::text(object, "spec.nodeName")
            ))
            .next("Start the node's agent. If the machine is gone, run `dhow node remove`."),
        "Namespace" if finalizers.is_empty() => problem
            .cause("Not all of its objects could be deleted.")
            .evidence(meta::list(object, "status.conditions").iter().filter(|one| one["status"] == "True").map(message))
            .next("Remove the finalizers of the remaining objects, or repair the API that serves them."),
        _ => problem
            .cause(format!("It waits for these finalizers: {}", some(finalizers)))
            .next("Repair the controller that removes them. If it is gone, remove them from `metadata.finalizers`."),
    })
}
