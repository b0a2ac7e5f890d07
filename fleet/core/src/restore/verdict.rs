//! Decides whether a device gives up a kept Pod for the Pod that the store has.

use std::collections::BTreeMap;

use dhow_api::{Tree, images, meta, references};
use dhow_types::Time;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Kept, REVISION_HASH, WITHHELD};

/// The conditions of Kubernetes that a withheld Pod takes from the kept one.
const CONDITIONS: [&str; 3] = ["Initialized", "ContainersReady", "Ready"];

/// A Pod with its configuration.
#[derive(Clone, Debug, Default)]
pub struct Version {
    pub pod: Tree,
    /// The content of each of its [`sources`] that is known.
    pub contents: BTreeMap<(&'static str, String), Tree>,
}

/// The state of the store when a device first reported a kept Pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub revision: u64,
    /// By the clock of a control node.
    pub time: Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Follow,
    Keep(Kept),
}

/// Returns the resource and name of each ConfigMap and Secret of a Pod. Pods of one template have the same order.
pub fn sources(pod: &Tree) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    references::each(&mut pod.clone(), &mut |resource, name, _| found.push((resource, name.clone())));
    found
}

/// Compares a kept Pod with the store's Pod and its ControllerRevision. `lost` names the Services, routes and policies of
/// the namespace that only the device has.
///
/// The device follows if that changes nothing, or if an administrator has released another template after the report.
pub fn judge(own: &Version, stored: Option<(&Version, &Tree)>, lost: &[String], reported: Option<Mark>) -> Verdict {
    let containers = ["spec.containers", "spec.initContainers"].into_iter().flat_map(|at| meta::list(&own.pod, at));
    let mut kept = Kept {
        namespace: meta::namespace(&own.pod).to_owned(),
        daemon_set: meta::list(&own.pod, "metadata.ownerReferences")
            .iter()
            .find(|owner| owner["controller"] == true)
            .map(|owner| meta::text(owner, "name").to_owned())
            .unwrap_or_default(),
        pod: meta::name(&own.pod).to_owned(),
        revision: template_of(own).to_owned(),
        images: containers.map(|container| meta::text(container, "image").to_owned()).collect(),
        stored: None,
        objects: lost.to_vec(),
    };
    let Some((stored, revision)) = stored else { return Verdict::Keep(kept) };
    let is_same_template = template_of(own) == template_of(stored);
    kept.stored = Some(template_of(stored).to_owned());
    kept.objects.splice(..0, differences(own, stored));
    let follows =
        if is_same_template { kept.objects.is_empty() } else { reported.is_some_and(|it| it.precedes(revision)) };
    if follows { Verdict::Follow } else { Verdict::Keep(kept) }
}

impl Mark {
    /// Controllers also write to old revisions, and a clock can be wrong, so both numbers must agree.
    fn precedes(self, revision: &Tree) -> bool {
        meta::text(revision, "metadata.resourceVersion").parse().is_ok_and(|written: u64| written > self.revision)
            && meta::time(revision, "metadata.creationTimestamp").is_some_and(|created| created >= self.time)
    }
}

fn template_of(version: &Version) -> &str {
    meta::label(&version.pod, REVISION_HASH).unwrap_or_default()
}

/// Lists the images and objects of the kept Pod that the store's Pod would get with another content.
fn differences(own: &Version, stored: &Version) -> Vec<String> {
    let pins = images::pins(&stored.pod);
    let moved =
        images::pins(&own.pod).into_iter().filter(|(image, digest)| pins.get(image).is_some_and(|it| it != digest));
    let mut found: Vec<String> = moved.map(|(image, _)| format!("images/{image}")).collect();
    let theirs = sources(&stored.pod);
    for (at, source) in sources(&own.pod).into_iter().enumerate() {
        // Without `--keep-secrets`, a device knows a Secret only by its name.
        let is_equal = |other: &(&'static str, String)| match own.contents.get(&source) {
            Some(content) => other.0 == source.0 && stored.contents.get(other) == Some(content),
            None => *other == source,
        };
        let is_kept = match template_of(own) == template_of(stored) {
            true => theirs.get(at).is_some_and(is_equal),
            false => theirs.iter().any(is_equal),
        };
        let name = format!("{}/{}", source.0, source.1);
        if !is_kept && !found.contains(&name) {
            found.push(name);
        }
    }
    found
}

/// Returns the patch that gives a withheld Pod the status of the kept one, so that its Services lead there.
pub fn stand_in(own: &Tree, withheld: &Tree) -> Tree {
    let status = &own["status"];
    let is_taken = |name: &str| CONDITIONS.contains(&name) || name.starts_with("dhow.dev/");
    let taken = meta::list(status, "conditions").iter().filter(|it| is_taken(meta::text(it, "type")));
    // The nulls remove an earlier reason.
    let mut conditions: Vec<Tree> = taken
        .map(|it| {
            json!({"type": it["type"], "status": it["status"], "reason": it["reason"], "message": it["message"],
                "lastTransitionTime": it["lastTransitionTime"]})
        })
        .collect();
    let message = format!("The node runs Pod {} in its place, which it has kept since a restore.", meta::name(own));
    conditions.push(json!({"type": WITHHELD, "status": "True", "reason": "KeptSinceRestore", "message": message}));
    for name in meta::list(withheld, "status.conditions").iter().map(|it| meta::text(it, "type")) {
        if name.starts_with("dhow.dev/") && !conditions.iter().any(|it| it["type"] == name) {
            conditions.push(json!({"type": name, "$patch": "delete"}));
        }
    }
    let phase = if status["phase"] == "Pending" { "Pending" } else { "Running" };
    let mut patch = json!({"phase": phase, "conditions": conditions});
    for (first, all) in [("podIP", "podIPs"), ("hostIP", "hostIPs")] {
        if let Some(address) = meta::list(status, all).first() {
            patch[first] = address["ip"].clone();
            patch[all] = meta::list(status, all).iter().cloned().chain([json!({"$patch": "replace"})]).collect();
        }
    }
    for (statuses, containers) in
        [("containerStatuses", "spec.containers"), ("initContainerStatuses", "spec.initContainers")]
    {
        let is_shared = |it: &&Tree| meta::list(withheld, containers).iter().any(|one| one["name"] == it["name"]);
        let mut shared: Vec<Tree> = meta::list(status, statuses).iter().filter(is_shared).cloned().collect();
        // The agent's Pods do not have this field.
        shared.iter_mut().for_each(|container| container["ready"] = meta::is_ready(own).into());
        patch[statuses] = shared.into();
    }
    patch
}
