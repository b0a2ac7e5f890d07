//! Corrects the objects of a backup, whose statuses describe machines that may be gone.

use super::awaited::{self, VolumeCopy};
use crate::backup::file::VolumeName;
use dhow_api::{Tree, meta, site};
use dhow_controllers::VolumeData;
use dhow_fleet::restore;
use dhow_health::claim::{self, Usage};
use dhow_health::restore::{AWAITED_ANNOTATION, UNCONFIRMED};
use dhow_replication::{RECORD_ANNOTATION, Record};
use dhow_state::Object;
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Marks nodes and their Pods as not ready, and the volumes that were `skipped` or have `copies` as having data.
pub(super) fn correct(objects: &mut [Arc<Object>], skipped: &[VolumeName], copies: &[VolumeCopy], now: Time) {
    let skipped: BTreeSet<&str> = skipped.iter().map(|name| &*name.volume).collect();
    let copies: BTreeMap<&str, Time> = copies.iter().map(|copy| (&*copy.volume, copy.located.time)).collect();
    for object in objects {
        let name = &*object.key.name;
        let tree = match &*object.key.resource {
            "nodes" => unconfirmed_node(object.tree(), now),
            "pods" => unconfirmed_pod(object.tree(), now),
            "persistentvolumeclaims" => without_missing(object.tree()),
            "persistentvolumes" => volume(object, skipped.contains(name), copies.get(name).copied(), now),
            _ => None,
        };
        if let Some(tree) = tree {
            let corrected = Object::restore(object.key.clone(), object.revision, tree.to_string().into());
            *object = Arc::new(corrected.expect("a status or an annotation keeps an object well-formed"));
        }
    }
}

/// Returns the lines that a restore prints about the devices of Sites.
pub(super) fn describe_devices(objects: &[Arc<Object>]) -> Vec<String> {
    let devices = objects.iter().filter(|it| &*it.key.resource == "nodes" && it.index.label(site::LABEL).is_some());
    let (keeping, earlier): (Vec<_>, Vec<_>) = devices.partition(|node| restore::can_keep(&node.only("status")));
    let mut lines = Vec::new();
    if !keeping.is_empty() {
        lines.push(
            "the devices of Sites keep their DaemonSets' Pods: `dhow status` will list the differences".to_owned(),
        );
    }
    if !earlier.is_empty() {
        let names: Vec<&str> = earlier.iter().map(|node| &*node.key.name).collect();
        lines.push(format!(
            "warning: these devices had agents of 0.6 or earlier, which return to the backup's versions as soon as they \
             connect, without waves: {}",
            names.join(", ")
        ));
    }
    lines
}

fn unconfirmed_node(mut node: Tree, now: Time) -> Option<Tree> {
    unconfirm(&mut node, "Unknown", "The node has not reported since the cluster was restored.", now)?;
    Some(node)
}

/// Leaves `ContainersReady` true, so that the Pod's agent finds a difference to correct whatever the real state is.
fn unconfirmed_pod(mut pod: Tree, now: Time) -> Option<Tree> {
    if meta::is_ready(&pod) {
        unconfirm(&mut pod, "False", "Its node has not reported since the cluster was restored.", now)?;
    } else {
        // The containers of a Pod still show as ready if its node was lost before the backup.
        meta::condition(&pod, "ContainersReady").filter(|condition| condition["status"] == "True")?;
    }
    for path in ["status.containerStatuses", "status.initContainerStatuses"] {
        let statuses = meta::at_mut(&mut pod, path).and_then(Tree::as_array_mut);
        statuses.into_iter().flatten().for_each(|status| meta::set(status, "ready", false));
    }
    Some(pod)
}

fn unconfirm(object: &mut Tree, status: &str, message: &str, now: Time) -> Option<()> {
    let conditions = meta::at_mut(object, "status.conditions")?.as_array_mut()?;
    let ready = conditions.iter_mut().find(|condition| condition["type"] == "Ready")?;
    if ready["status"] != status {
        meta::set(ready, "lastTransitionTime", now.to_rfc3339());
    }
    meta::set(ready, "status", status);
    meta::set(ready, "reason", UNCONFIRMED);
    meta::set(ready, "message", message);
    Some(())
}

/// Drops a report that a claim's directory is missing. Its node repeats that only while it is true.
fn without_missing(mut tree: Tree) -> Option<Tree> {
    Usage::of(&tree).filter(|usage| usage.missing)?;
    meta::at_mut(&mut tree, "metadata.annotations")?.as_object_mut()?.remove(claim::ANNOTATION);
    Some(tree)
}

/// Keeps nodes from creating an empty directory for a volume whose node may have failed before it reported the first
/// use. A replicated volume confirms no write before its record says that it has data, so only a later copy counts.
fn volume(object: &Arc<Object>, is_skipped: bool, copied: Option<Time>, now: Time) -> Option<Tree> {
    let data = VolumeData::of(object)?;
    let mut tree = object.tree();
    // The backup may be of a cluster that was itself being restored.
    awaited::unmark(&mut tree);
    if !data.has_record && (is_skipped || copied.is_some()) {
        VolumeData::mark_created(&mut tree, now);
    }
    if let Some(time) = copied {
        meta::set_annotation(&mut tree, AWAITED_ANNOTATION, &awaited::describe_absence(time, &data.holders));
        if let Some(record) = meta::annotation(&tree, RECORD_ANNOTATION).and_then(|json| Record::parse(json).ok()) {
            meta::set_annotation(&mut tree, RECORD_ANNOTATION, &Record { created: true, ..record }.to_json());
        }
    }
    Some(tree)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn no_container_shows_as_ready_and_only_a_ready_pod_keeps_its_requests() {
        for (ready, containers, expected) in
            [("True", "True", Some(UNCONFIRMED)), ("False", "True", Some("")), ("False", "False", None)]
        {
            let conditions =
                json!([{"type": "Ready", "status": ready}, {"type": "ContainersReady", "status": containers}]);
            let pod = json!({"status": {"conditions": conditions, "containerStatuses": [{"ready": true}]}});
            let pod = unconfirmed_pod(pod, Time::default());
            assert_eq!(pod.as_ref().map(|pod| meta::text(&pod["status"]["conditions"][0], "reason")), expected);
            assert!(
                pod.is_none_or(|pod| !meta::is_ready(&pod) && pod["status"]["containerStatuses"][0]["ready"] == false)
            );
        }
    }
}
