//! Replaces the Pods whose node has other objects now, and creates the claims of nodes and Sites.
//!
//! As for an ephemeral volume, a claim is created only for a Pod that has passed admission. It has no owner, so it
//! outlives the set.

use super::chooser::{Chooser, Choosers, device};
use super::{BURST_MAX, Changes, Fit, Round};
use crate::controllers::workloads::history::History;
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Plan, Planned};
use crate::views::{Phase, REVISION_HASH};
use dhow_api::Tree;
use dhow_api::kinds::per_device::{self, CLAIMS};
use dhow_health::phrase::Phrase;
use dhow_state::{Key, Object};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

impl<'a> Round<'a> {
    /// Returns the template of a node's next Pod.
    pub(super) fn chooser_for<'b>(&self, choosers: &'b Choosers<'b>, node: &str) -> &'b Chooser<'b> {
        let kept = self.waves.as_ref().and_then(|waves| waves.revision_kept_by(node));
        kept.and_then(|name| choosers.get(name)).unwrap_or(choosers.present())
    }

    /// Stops the Pods that should have other objects, and those that keep a deleted claim without having started.
    pub(super) fn follow_devices(&self, choosers: &Choosers<'_>, changes: &mut Changes<'a>) {
        for spot in self.spots.iter().filter(|spot| spot.fit == Fit::Starts && !spot.is_offline) {
            let chooser = self.chooser_for(choosers, spot.name);
            for pod in spot.pods.iter().copied().filter(|pod| pod.active()) {
                let is_pending = pod.phase == Phase::Pending;
                let is_deleted = |name: &String| {
                    per_device::may_be_own(name) && self.claim(name).is_some_and(|claim| claim.index.deleting)
                };
                let keeps_claim = is_pending && pod.node.is_some() && chooser.has_entries();
                // Only the rolling update may change a node's revision.
                let may_replace =
                    (is_pending || !self.set.on_delete) && pod.label(REVISION_HASH) == Some(&chooser.hash);
                let is_due = (keeps_claim && pod.claims.iter().any(is_deleted))
                    || (may_replace && chooser.is_outdated(pod, spot.name));
                if is_due && !changes.stop.iter().any(|known| Arc::ptr_eq(known, pod)) {
                    changes.stop.push(pod);
                }
            }
        }
    }

    fn claim(&self, name: &str) -> Option<&'a Arc<Object>> {
        self.ctx.cache.object(&Key::new(CLAIMS, Arc::clone(&self.set.object.key.namespace), name))
    }

    /// Creates the claims that Pods wait for, each from the template of the Pod's revision.
    pub(super) fn create_claims(&self, history: &History<'_>, plan: &mut Plan) {
        let set = &self.set.object;
        let mut claims = BTreeMap::new();
        let mut templates: BTreeMap<&str, Option<Tree>> = BTreeMap::new();
        // After a refusal, one claim is tried for all.
        let burst = if self.ctx.history.failures > 0 { 1 } else { BURST_MAX };
        for (spot, pod) in self.spots.iter().flat_map(|spot| spot.pods.iter().map(move |pod| (spot, pod))) {
            let is_missing = |name: &String| pod.claims.contains(name) && self.claim(name).is_none();
            if claims.len() >= burst || !pod.active() || !pod.claims.iter().any(is_missing) {
                continue;
            }
            let hash = pod.label(REVISION_HASH).unwrap_or_default();
            let revision = history.revisions.iter().find(|it| it.object.index.label(REVISION_HASH) == Some(hash));
            let Some(template) = templates.entry(hash).or_insert_with(|| revision.map(|it| it.template_tree())) else {
                continue;
            };
            for entry in per_device::entries(template) {
                let Some(from) = entry.claim_template(template) else { continue };
                for name in entry.names(&set.key.name, device(self.ctx.cache, spot.name)).into_iter().filter(is_missing)
                {
                    let metadata = json!({"name": name, "namespace": &*set.key.namespace,
                        "labels": from["metadata"]["labels"], "annotations": from["metadata"]["annotations"]});
                    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata,
                        "spec": from["spec"]});
                    claims.insert(name, claim);
                }
            }
        }
        for (name, tree) in claims {
            let done = Note::normal(set, "SuccessfulCreate", format!("Created claim: {name}"));
            let refused = Note::warning(set, "FailedCreate", format!("{}{name}: ", Phrase::ClaimRefused));
            plan.writes.push(Planned { write: Write::Create { tree }, done: Some(done), refused: Some(refused) });
        }
    }
}
