//! Prefetch: has a site's node fetch and compile the new images before its old Pod is deleted.
//!
//! The request is a Pod with the label [`PREFETCH`], which the agent prepares but does not run. As a Pod, it passes
//! admission, gives the node access to its images and pull secrets, and shows a failure in the usual places.

use super::chooser::Chooser;
use super::{Changes, Fit, Round, Spot};
use crate::controllers::workloads::pods;
use crate::plan::Plan;
use crate::views::{Node, Phase, Pod, REVISION_HASH};
use dhow_api::kinds::per_device::CHOSEN;
use dhow_api::site::{PREFETCH, PREFETCH_FEATURE};
use dhow_api::{Tree, meta};
use dhow_state::Object;
use serde_json::{Map, json};
use std::collections::BTreeSet;

/// The fields of a Pod's spec that a pull needs, or that admission may require.
const POD_FIELDS: [&str; 7] = [
    "imagePullSecrets",
    "resources",
    "serviceAccountName",
    "securityContext",
    "tolerations",
    "priorityClassName",
    "runtimeClassName",
];
/// The same for a container.
const CONTAINER_FIELDS: [&str; 4] = ["name", "image", "imagePullPolicy", "securityContext"];

/// Returns whether a DaemonSet's Pod is a request to prefetch.
pub(super) fn is_request(pod: &Pod) -> bool {
    pod.label(PREFETCH).is_some() && pod.label(REVISION_HASH).is_none()
}

impl<'a> Round<'a> {
    /// Creates the missing requests, and deletes those that are outdated or have served their purpose.
    pub(super) fn prefetch(&self, chooser: &Chooser<'_>, changes: &mut Changes<'a>, plan: &mut Plan) {
        for spot in &self.spots {
            let has_new = spot.pods.iter().any(|pod| self.is_present(pod));
            let is_wanted = |pod: &Pod| {
                // Another pull secret may let it succeed.
                let is_outdated = || pod.phase != Phase::Succeeded && chooser.is_outdated(pod, spot.name);
                self.prefetches && !has_new && pod.label(PREFETCH) == Some(self.hash) && !is_outdated()
            };
            let mut kept = None;
            for pod in spot.requests.iter().copied().filter(|pod| !pod.deleting()) {
                if spot.pods.is_empty() || !is_wanted(pod) || kept.is_some() {
                    changes.stop.push(pod);
                    continue;
                }
                kept = Some(pod);
                if pod.phase == Phase::Failed && self.may_replace(pod, spot.name, plan) {
                    changes.stop.push(pod);
                }
            }
            let is_due = spot.may_update && !spot.is_offline && !has_new;
            // Pods that run come first: a request could take the quota that an old Pod has just freed.
            if changes.start.is_empty() && kept.is_none() && is_due && self.needs_images(spot) {
                changes.prefetch.push(spot.name);
            }
        }
    }

    /// Returns whether the old Pod of a node has to wait for a prefetch.
    pub(super) fn awaits_images(&self, spot: &Spot<'_>) -> bool {
        let is_done = |pod: &Pod| pod.phase == Phase::Succeeded && pod.label(PREFETCH) == Some(self.hash);
        !spot.requests.iter().any(|pod| is_done(pod)) && self.needs_images(spot)
    }

    fn needs_images(&self, spot: &Spot<'_>) -> bool {
        let can_prefetch = || {
            let node = self.ctx.cache.named::<Node>(spot.name);
            // An agent without the feature would run the request's programs.
            node.is_some_and(|node| self.ctx.cache.profile_of(node).is_some() && node.supports(PREFETCH_FEATURE))
        };
        let old = spot.pods.iter().find(|pod| !pod.deleting() && !self.is_present(pod));
        let lacks_image = |old: &Pod| {
            !self.images.is_subset(&images(&old.object.part("spec"))) || self.pinned.has_new(self.hash, old)
        };
        self.prefetches && spot.fit != Fit::Never && old.is_some_and(|old| can_prefetch() && lacks_image(old))
    }
}

/// Returns the images of a Pod's containers and volumes.
pub(super) fn images(spec: &Tree) -> BTreeSet<String> {
    let containers = ["initContainers", "containers"].into_iter().flat_map(|list| meta::list(spec, list));
    let volumes = meta::list(spec, "volumes").iter().map(|volume| meta::text(volume, "image.reference"));
    let all = containers.map(|container| meta::text(container, "image")).chain(volumes);
    all.filter(|image| !image.is_empty()).map(str::to_owned).collect()
}

/// Builds the request for a node, without a name. It has none of the template's labels, so no Service selects it.
pub(super) fn request(set: &Object, template: &Tree, (hash, node): (&str, &str)) -> Tree {
    let from = &template["spec"];
    let (sidecars, inits): (Vec<&Tree>, Vec<&Tree>) =
        meta::list(from, "initContainers").iter().partition(|init| meta::text(init, "restartPolicy") == "Always");
    let mut spec = pick(from, &POD_FIELDS);
    spec["initContainers"] = inits.into_iter().map(container).collect();
    // In this order, the agent links the components as it will for the real Pod.
    spec["containers"] = sidecars.into_iter().chain(meta::list(from, "containers")).map(container).collect();
    spec["volumes"] = meta::list(from, "volumes").iter().filter(|it| it.get("image").is_some()).cloned().collect();
    spec["nodeName"] = node.into();
    spec["restartPolicy"] = "OnFailure".into();
    spec["automountServiceAccountToken"] = false.into();
    meta::map_of(&mut spec).retain(|_, value| value.as_array().is_none_or(|list| !list.is_empty()));
    let mut pod = pods::from_template(set, &json!({"metadata": {"labels": {PREFETCH: hash}}, "spec": spec}));
    meta::annotation(template, CHOSEN).inspect(|chosen| meta::set_annotation(&mut pod, CHOSEN, chosen));
    pod
}

/// Keeps CPU and memory, which quotas may require, but not hardware, which the old Pod still holds.
fn container(from: &Tree) -> Tree {
    let mut container = pick(from, &CONTAINER_FIELDS);
    for path in ["resources.requests", "resources.limits"] {
        if let Some(amounts) = meta::at(from, path) {
            meta::set(&mut container, path, pick(amounts, &["cpu", "memory"]));
        }
    }
    container
}

fn pick(from: &Tree, fields: &[&str]) -> Tree {
    let found = fields.iter().filter_map(|field| Some(((*field).to_owned(), from.get(field)?.clone())));
    found.collect::<Map<String, Tree>>().into()
}
