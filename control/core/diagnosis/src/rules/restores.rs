//! Volumes that a restored cluster has yet to get back.

use crate::findings::Findings;
use crate::report::Problem;
use crate::snapshot::Snapshot;
use dhow_api::meta;
use dhow_health::restore::AWAITED_ANNOTATION;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for volume in cluster.all("PersistentVolume") {
        let Some(state) = meta::annotation(volume, AWAITED_ANNOTATION) else { continue };
        let [namespace, name] = ["namespace", "name"].map(|field| meta::text(&volume["spec"]["claimRef"], field));
        if !cluster.covers(namespace) {
            continue;
        }
        let claim = cluster.get("PersistentVolumeClaim", namespace, name);
        let claim = claim.filter(|claim| meta::text(claim, "spec.volumeName") == meta::name(volume));
        let problem = Problem::warning("AwaitsRestore", "The volume has not been restored yet").cause(state).next(
            "Start its nodes, or replace each lost one by a machine with a token from `dhow token create --name NODE \
             --once`. To use another node instead, remove the lost ones and run `dhow restore BACKUP --volumes --node NODE`.",
        );
        found.add(claim.unwrap_or(volume), problem);
    }
}
