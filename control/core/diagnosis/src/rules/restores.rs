//! Volumes that a restored cluster has yet to get back, or has got back in doubt.

use crate::findings::Findings;
use crate::report::Problem;
use crate::snapshot::Snapshot;
use dhow_api::{Tree, meta};
use dhow_health::restore::{AWAITED_ANNOTATION, DOUBTED_ANNOTATION};

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for volume in cluster.all("PersistentVolume") {
        let Some(problem) = awaited(volume).or_else(|| doubted(volume)) else { continue };
        let [namespace, name] = ["namespace", "name"].map(|field| meta::text(&volume["spec"]["claimRef"], field));
        if !cluster.covers(namespace) {
            continue;
        }
        let claim = cluster.get("PersistentVolumeClaim", namespace, name);
        let claim = claim.filter(|claim| meta::text(claim, "spec.volumeName") == meta::name(volume));
        found.add(claim.unwrap_or(volume), problem);
    }
}

fn awaited(volume: &Tree) -> Option<Problem> {
    let state = meta::annotation(volume, AWAITED_ANNOTATION)?;
    Some(Problem::warning("AwaitsRestore", "The volume has not been restored yet").cause(state).next(
        "Fix the cause, or restore the volume yourself with `dhow restore BACKUP --volumes`. If it waits for a lost node, \
         join a machine with a token from `dhow token create --name NODE --once`, or remove the node and add `--node NODE`.",
    ))
}

fn doubted(volume: &Tree) -> Option<Problem> {
    let state = meta::annotation(volume, DOUBTED_ANNOTATION)?;
    Some(Problem::warning("RestoredInDoubt", "A disk may have newer data than the restored volume").cause(state).next(format!(
        "If the node has a disk that is not mounted, back up the volume first, because mounting it hides all writes since \
         the restore. To end this warning, run `kubectl annotate pv {} {DOUBTED_ANNOTATION}-`.",
        meta::name(volume)
    )))
}
