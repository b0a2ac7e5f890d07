//! Pins the images of a set with waves, so that a revision stays the same programs when their tags move.
//!
//! A ControllerRevision records the digests of its template, and each Pod repeats them for its agent. A Pod's spec keeps
//! the tag: a changed image would restart its container, and earlier agents would not find it in their caches offline.

use super::{BURST_MAX, Round, prefetch, template};
use crate::controllers::workloads::history::History;
use crate::io::Write;
use crate::plan::Plan;
use crate::views::{Pod, REVISION_HASH, Revision};
use dhow_api::images::{self, Pins, RECORDS};
use dhow_api::site::PREFETCH;
use dhow_api::{Tree, meta};
use dhow_fleet::waves::config::template_of;
use dhow_fleet::waves::{Status, most_common};
use dhow_state::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The images of each template that new Pods or an undo can get, by its hash.
#[derive(Default)]
pub(super) struct Pinned<'a>(BTreeMap<&'a str, TemplateImages>);

struct TemplateImages {
    /// The images that are named by a tag.
    names: BTreeSet<String>,
    /// The digests that are known so far.
    pins: Pins,
}

impl Pinned<'_> {
    /// Gives a new Pod or a request to prefetch the digests of its template, and no others.
    pub(super) fn apply(&self, pod: &mut Tree) {
        let hash = meta::label(pod, REVISION_HASH).or(meta::label(pod, PREFETCH)).unwrap_or_default();
        images::set_pins(pod, self.of(hash).unwrap_or(&Pins::new()));
    }

    /// Returns whether a template has a digest that a Pod lacks.
    pub(super) fn has_new(&self, hash: &str, pod: &Pod) -> bool {
        self.of(hash).is_some_and(|pins| {
            let own = images::pins(&pod.object.metadata());
            pins.iter().any(|(image, digest)| own.get(image).is_some_and(|own| own != digest))
        })
    }

    fn of(&self, hash: &str) -> Option<&Pins> {
        self.0.get(hash).map(|template| &template.pins)
    }
}

impl<'a> Round<'a> {
    /// Finds the digests of the templates in a record. An abandoned template has none, so its tags count again if it returns.
    pub(super) fn find_digests(&self, history: &History<'a>, status: &Status) -> Pinned<'a> {
        let names = status.record.completed.iter().map(String::as_str).chain(status.releases_in_use());
        let proven: BTreeSet<&str> = names.map(template_of).collect();
        let mut pinned = BTreeMap::new();
        for revision in history.revisions.iter().copied() {
            let hash = hash_of(revision);
            if hash != self.hash && !proven.contains(hash) {
                continue;
            }
            let names = pinnable(&revision.template_tree()["spec"]);
            let mut pins = images::pins(&revision.object.metadata());
            pins.retain(|image, _| names.contains(image));
            let missing: Vec<&String> = names.iter().filter(|image| !pins.contains_key(*image)).collect();
            for image in missing {
                let digest = self.first_digest(hash, image, proven.is_empty() || proven.contains(hash));
                pins.extend(digest.map(|digest| (image.clone(), digest)));
            }
            pinned.insert(hash, TemplateImages { names, pins });
        }
        Pinned(pinned)
    }

    /// Returns whether a Pod is left from an earlier rollout of the present template, which pinned another digest.
    pub(super) fn has_abandoned_image(&self, pod: &Pod) -> bool {
        pod.label(REVISION_HASH) == Some(self.hash)
            && pod.label(template::GENERATION.0) != self.generation.as_deref()
            && self.pinned.has_new(self.hash, pod)
    }

    /// Chooses the digest of an image that its revision has not pinned yet: what most Pods run, or else what the tag names.
    fn first_digest(&self, hash: &str, image: &str, is_proven: bool) -> Option<String> {
        // A Pod that is left from an abandoned rollout must not bring its image back.
        let counts = |pod: &Pod| is_proven || !images::pins(&pod.object.metadata()).contains_key(image);
        let pods = self.pods_of(hash).filter(|pod| counts(pod));
        let digests: Vec<String> = pods.filter_map(|pod| digests_of(pod).remove(image)).collect();
        let in_use = most_common(digests.iter().map(String::as_str)).map(str::to_owned);
        in_use.or_else(|| self.tagged(image).filter(|_| hash == self.hash))
    }

    /// Records the digests in the revisions, and in the Pods that began without them. Such a Pod keeps what it runs.
    pub(super) fn record_digests(&self, history: &History<'a>, plan: &mut Plan) {
        let mut writes = Vec::new();
        for revision in &history.revisions {
            let hash = hash_of(revision);
            let template = self.pinned.0.get(hash);
            if let Some(template) = template.filter(|it| !it.pins.is_empty()) {
                writes.extend(self.pods_of(hash).filter_map(|pod| completed(pod, template)));
            }
            let pins = template.map(|it| it.pins.clone()).unwrap_or_default();
            if pins != images::pins(&revision.object.metadata()) {
                plan.write(with_pins(revision.object.tree(), &pins));
            }
        }
        writes.into_iter().take(BURST_MAX).for_each(|write| plan.write(write));
    }

    /// Describes a tag of the present template that has moved, and a node that runs another image than its revision.
    pub(super) fn image_warnings(&self) -> impl Iterator<Item = String> {
        let moved = self.pinned.of(self.hash).into_iter().flatten().find_map(|(image, digest)| {
            let tagged = self.tagged(image).filter(|tagged| tagged != digest)?;
            Some(format!(
                "The tag {image} now names {}, but Pods keep {}. Roll the new image out with `dhow rollout restart`.",
                images::short(&tagged),
                images::short(digest)
            ))
        });
        let mut pods = self.spots.iter().flat_map(|spot| spot.pods.iter().map(|pod| (spot.name, pod)));
        let stray = pods.find_map(|(node, pod)| {
            let pins = self.pinned.of(pod.label(REVISION_HASH)?).filter(|pins| may_stray(pod, pins))?;
            let status = pod.object.only("status");
            let differs = |(image, digest): &(&str, &str)| pins.get(*image).is_some_and(|pinned| pinned != digest);
            let (image, digest) = images::pulled(&status).find(differs)?;
            Some(format!(
                "Node {node} runs {image} as {}, not as its revision's {}. Delete Pod {}, and update the node's agent if \
                 it is older than 0.7.",
                images::short(digest),
                images::short(&pins[image]),
                pod.object.key.name
            ))
        });
        moved.into_iter().chain(stray)
    }

    /// Returns the Pods of a template, and its requests to prefetch.
    fn pods_of<'b>(&'b self, hash: &'b str) -> impl Iterator<Item = &'a Arc<Pod>> + 'b {
        let pods = self.spots.iter().flat_map(|spot| spot.pods.iter().chain(&spot.requests)).copied();
        pods.filter(move |pod| !pod.deleting() && pod.label(REVISION_HASH).or(pod.label(PREFETCH)) == Some(hash))
    }

    /// Returns the digest that an image's tag names in the cluster's registry. Only nodes can ask other registries.
    fn tagged(&self, image: &str) -> Option<String> {
        let host = image.split_once('/').filter(|(first, _)| first.contains(['.', ':']) || *first == "localhost");
        let (repository, tag) = image.split_once(':').unwrap_or((image, "latest"));
        let key = Key::new(RECORDS, "", images::record_name(repository, tag));
        let record = self.ctx.cache.object(&key).filter(|_| host.is_none())?;
        record.part("spec.digest").as_str().map(str::to_owned)
    }
}

/// Returns the images of a Pod's spec that are pulled by a tag.
fn pinnable(spec: &Tree) -> BTreeSet<String> {
    let mut names = prefetch::images(spec);
    names.retain(|image| images::is_pinnable(image));
    let containers = ["initContainers", "containers"].into_iter().flat_map(|list| meta::list(spec, list));
    for container in containers.filter(|container| container["imagePullPolicy"] == "Never") {
        names.remove(meta::text(container, "image"));
    }
    names
}

/// Returns the digests that a Pod was given or, failing that, has pulled.
fn digests_of(pod: &Pod) -> Pins {
    let status = pod.object.only("status");
    let mut digests: Pins = images::pulled(&status).map(|(image, it)| (image.to_owned(), it.to_owned())).collect();
    digests.extend(images::pins(&pod.object.metadata()));
    digests
}

/// Returns the write that gives a Pod the pins that it lacks.
fn completed(pod: &Pod, template: &TemplateImages) -> Option<Write> {
    let own = images::pins(&pod.object.metadata());
    if template.pins.keys().all(|image| own.contains_key(image)) {
        return None;
    }
    let mut pins = template.pins.clone();
    pins.extend(digests_of(pod).into_iter().filter(|(image, _)| template.names.contains(image)));
    Some(with_pins(pod.object.tree(), &pins))
}

/// Checks, without parsing it, whether the status of a Pod has a digest that is not pinned.
fn may_stray(pod: &Pod, pins: &Pins) -> bool {
    let status = std::str::from_utf8(pod.object.text("status").unwrap_or_default()).unwrap_or_default();
    let mut digests = status.match_indices("sha256:").map(|(at, _)| &status[at..]);
    !pins.is_empty() && !pod.deleting() && digests.any(|rest| !pins.values().any(|digest| rest.starts_with(digest)))
}

fn with_pins(mut tree: Tree, pins: &Pins) -> Write {
    images::set_pins(&mut tree, pins);
    Write::Update { tree }
}

fn hash_of(revision: &Revision) -> &str {
    revision.object.index.label(REVISION_HASH).unwrap_or_default()
}
