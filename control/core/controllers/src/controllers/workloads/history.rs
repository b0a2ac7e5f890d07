//! The history of a workload's pod templates as ControllerRevisions, for StatefulSets and DaemonSets.

use super::adoption;
use crate::cache::{Cache, Seen};
use crate::io::{Propagation, Write};
use crate::plan::{Ctx, Plan, delete};
use crate::views::{REVISION_HASH, Revision, Template, controller_ref, resource, revision_data};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, images, meta};
use dhow_state::{Key, Object};
use dhow_types::ColdSort;
use serde_json::json;
use std::sync::Arc;

/// The longest part of its owner's name that a revision's name has, so that the whole stays a name.
const OWNER_NAME_MAX: usize = 223;

/// The label with the hash that a revision's name ends in.
const HASH: &str = "controller.kubernetes.io/hash";

/// The workload that a history belongs to.
pub(super) struct Owner<'a> {
    pub(super) object: &'a Arc<Object>,
    pub(super) selector: Option<&'a LabelSelector>,
    pub(super) template: &'a Template,
    pub(super) collisions: i64,
}

/// The revisions of a workload, the oldest first, with that of its present template.
pub(super) struct History<'a> {
    pub(super) revisions: Vec<&'a Arc<Revision>>,
    pub(super) present: &'a Arc<Revision>,
}

/// The history of a workload. `None` if it has to be written first, by the writes that are planned.
pub(super) fn of<'a>(ctx: &Ctx<'a>, owner: &Owner<'_>, plan: &mut Plan) -> Option<History<'a>> {
    let object = owner.object;
    let all = || ctx.cache.all::<Revision>(&object.key.namespace);
    let matches = |it: &Revision| owner.selector.is_some_and(|by| by.matches_labels(&it.object.index.labels));
    for orphan in all().filter(|revision| revision.controller.is_none() && matches(revision)) {
        plan.write(Write::Update { tree: adoption::adopted(&orphan.object, object) });
    }
    if !plan.writes.is_empty() {
        return None;
    }
    let is_own = |revision: &&Arc<Revision>| revision.controller.as_deref() == Some(object.index.uid.as_str());
    let mut revisions: Vec<&Arc<Revision>> = all().filter(is_own).collect();
    revisions.cold_sort_by_key(|revision| (revision.number, revision.created, revision.name().to_owned()));
    let next = revisions.last().map_or(1, |last| last.number.saturating_add(1));
    let present = revisions.iter().rev().find(|revision| revision.template == *owner.template).copied();
    match present {
        None => create(ctx, owner, next, plan),
        // An earlier template is back: its revision becomes the newest.
        Some(present) if present.number + 1 < next => {
            let mut tree = present.object.tree();
            meta::set(&mut tree, "revision", next);
            plan.write(Write::Update { tree });
        }
        Some(present) => return Some(History { revisions, present }),
    }
    None
}

fn create(ctx: &Ctx<'_>, owner: &Owner<'_>, number: i64, plan: &mut Plan) {
    let object = owner.object;
    let hash = owner.template.hash(owner.collisions);
    let prefix: String = object.key.name.chars().take(OWNER_NAME_MAX).collect();
    let name = meta::derived_name(&prefix, &format!("-{hash}"));
    let key = Key::new(resource::REVISIONS, Arc::clone(&object.key.namespace), name.as_str());
    let owner_tree = object.tree();
    if ctx.cache.object(&key).is_some() {
        // Another template has this hash: the next round hashes with the new number.
        let mut tree = owner_tree;
        meta::set(&mut tree, "status.collisionCount", owner.collisions.saturating_add(1));
        plan.write(Write::UpdateStatus { tree });
        return;
    }
    let template = meta::at(&owner_tree, "spec.template").unwrap_or(&Tree::Null);
    let mut tree = json!({
        "apiVersion": "apps/v1", "kind": "ControllerRevision",
        "metadata": {"name": name, "namespace": &*object.key.namespace,
            "labels": meta::at(template, "metadata.labels").cloned().unwrap_or_else(|| json!({})),
            "annotations": meta::at(&owner_tree, "metadata.annotations").cloned().unwrap_or_else(|| json!({})),
            "ownerReferences": [controller_ref(object)]},
        "data": revision_data(template), "revision": number,
    });
    // The owner's annotations must not choose the revision's images.
    images::set_pins(&mut tree, &images::Pins::new());
    for label in [REVISION_HASH, HASH] {
        meta::set_label(&mut tree, label, &hash);
    }
    plan.write(Write::Create { tree });
}

impl History<'_> {
    /// Deletes the oldest revisions that no pod has, beyond `max`.
    pub(super) fn forget(&self, is_used: impl Fn(&Revision) -> bool, max: usize, plan: &mut Plan) {
        let old: Vec<&&Arc<Revision>> = self
            .revisions
            .iter()
            .filter(|revision| revision.name() != self.present.name() && !is_used(revision))
            .collect();
        let surplus = old.len().saturating_sub(max);
        for revision in old.into_iter().take(surplus).filter(|revision| !revision.object.index.deleting) {
            plan.write(delete(&revision.object, Propagation::Background));
        }
    }
}

/// Wakes the owner of a revision that changed.
pub(super) fn wake_owner(cache: &Cache, seen: &Seen, resource: &str, wake: &mut dyn FnMut(Key)) {
    let (old, new) = seen.views::<Revision>();
    for uid in [old, new].into_iter().flatten().filter_map(|revision| revision.controller.as_ref()) {
        let owner = cache.by_uid(uid).filter(|owner| &*owner.key.resource == resource);
        owner.into_iter().for_each(|owner| wake(owner.key.clone()));
    }
}
