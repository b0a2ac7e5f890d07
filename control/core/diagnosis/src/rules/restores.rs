//! Volumes that a restored cluster has yet to get back or has got back in doubt, and the Pods that its devices keep.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, some};
use dhow_api::{Tree, meta};
use dhow_fleet::restore::{DISCARD, Kept};
use dhow_health::restore::{AWAITED_ANNOTATION, DOUBTED_ANNOTATION};
use std::collections::BTreeMap;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    check_kept(cluster, found);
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

fn check_kept(cluster: &Snapshot, found: &mut Findings) {
    let mut sets: BTreeMap<(String, String), Vec<(&Tree, Kept)>> = BTreeMap::new();
    for node in cluster.all("Node") {
        for kept in Kept::of(node).into_iter().filter(|kept| cluster.covers(&kept.namespace)) {
            sets.entry((kept.namespace.clone(), kept.daemon_set.clone())).or_default().push((node, kept));
        }
    }
    for ((namespace, name), devices) in sets {
        let mut versions: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        devices.iter().for_each(|(node, kept)| versions.entry(kept.describe()).or_default().push(meta::name(node)));
        let set = cluster.get("DaemonSet", &namespace, &name);
        let target = format!("daemonset/{name} -n {namespace}");
        let next = match devices.iter().find(|(_, kept)| set.is_none() || kept.stored.is_none()) {
            Some((node, _)) => format!(
                "Apply the manifest and the node labels that gave it the Pod, or stop the Pod with `kubectl annotate node {} \
                 {DISCARD}={namespace}/{name}`.",
                meta::name(node)
            ),
            None => format!(
                "Apply the Secrets, Services and routes that are listed, and then take over what they run with `dhow fleet \
                 adopt {target}`. Or replace it with the cluster's version: `dhow rollout restart {target}`."
            ),
        };
        let names = some(devices.iter().map(|(node, _)| meta::name(node)));
        let problem = Problem::warning("KeptSinceRestore", "Devices run something else than the restored cluster has")
            .cause(format!("{} kept the Pod of DaemonSet {namespace}/{name}: {names}", count(devices.len(), "device")))
            .evidence(versions.iter().map(|(version, nodes)| format!("{}: {version}", some(nodes))))
            .next(next);
        let affects = devices.iter().map(|(node, _)| Ref::of(node)).collect();
        found.add(set.unwrap_or(devices[0].0), Problem { affects, ..problem });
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
