//! The claims of a StatefulSet's Pods: one per claim template and ordinal. They outlive their Pod unless the retention
//! policy makes the set, or a Pod that is no longer needed, their owner.

use super::Round;
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Plan, Planned};
use crate::views::{Pod, StatefulSet, controller_ref, resource};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use std::sync::Arc;

/// Whether a pod's claims are there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimsState {
    All,
    NotYet,
}

/// The name of the claim that an ordinal has of a template.
pub(super) fn name(set: &StatefulSet, template: &Tree, ordinal: i64) -> String {
    format!("{}-{}-{ordinal}", meta::name(template), set.name())
}

/// The claims of an ordinal, each with its template.
fn of<'a>(round: &Round<'a>, ordinal: i64) -> Vec<(Tree, Option<&'a Arc<Object>>, String)> {
    let one = |template: &Tree| {
        let name = name(round.set, template, ordinal);
        let key = Key::new(resource::CLAIMS, Arc::clone(&round.set.object.key.namespace), name.as_str());
        (template.clone(), round.ctx.cache.object(&key), name)
    };
    round.claim_templates.iter().map(one).collect()
}

/// Plans the claims that an ordinal lacks. One that is on its way out has to be gone first.
pub(super) fn make(round: &Round<'_>, ordinal: i64, plan: &mut Plan) -> ClaimsState {
    let set = round.set;
    let mut made = ClaimsState::All;
    for (template, found, name) in of(round, ordinal) {
        if let Some(found) = found {
            if found.index.deleting || is_left_over(round, found, ordinal) {
                made = ClaimsState::NotYet;
            }
            continue;
        }
        made = ClaimsState::NotYet;
        let mut tree = template;
        tree["apiVersion"] = "v1".into();
        tree["kind"] = "PersistentVolumeClaim".into();
        meta::set_name(&mut tree, &name);
        meta::set_namespace(&mut tree, &set.object.key.namespace);
        let labels = set.object.part("spec");
        meta::texts(&labels, "selector.matchLabels").for_each(|(key, value)| meta::set_label(&mut tree, key, value));
        if set.deletes_claims {
            meta::set(&mut tree, "metadata.ownerReferences", vec![controller_ref(&set.object)]);
        }
        let of = format!("{name} Pod {}-{ordinal} in StatefulSet {}", set.name(), set.name());
        let done = Note::normal(&set.object, "SuccessfulCreate", format!("Create Claim {of} success"));
        let refused = Note::warning(&set.object, "FailedCreate", format!("Create Claim {of} failed error: "));
        plan.writes.push(Planned { write: Write::Create { tree }, done: Some(done), refused: Some(refused) });
        // The pod is next. No other change may tell that it can start.
        plan.again_in(1);
    }
    made
}

/// Whether a claim belongs to a former pod of the ordinal and is about to be deleted with it.
fn is_left_over(round: &Round<'_>, claim: &Object, ordinal: i64) -> bool {
    let pod = format!("{}-{ordinal}", round.set.name());
    let owners = meta::owner_refs(&claim.metadata());
    let gone = |uid: &str| round.ctx.cache.by_uid(uid).is_none();
    round.set.deletes_claims_scaled
        && owners.iter().any(|owner| owner.kind == "Pod" && owner.name == pod && gone(&owner.uid))
}

/// Makes the owners of a pod's claims those that the retention policy asks for. A claim that somebody else controls is
/// left alone.
pub(super) fn own(round: &Round<'_>, pod: &Pod, plan: &mut Plan) {
    let set = round.set;
    let Some(ordinal) = set.ordinal(&pod.object.key.name) else { return };
    let is_needed = ordinal >= set.start && ordinal < set.start + set.replicas;
    let owner = match (is_needed, set.deletes_claims_scaled, set.deletes_claims) {
        (false, true, _) => Some(&pod.object),
        (_, _, true) => Some(&set.object),
        _ => None,
    };
    for claim in of(round, ordinal).into_iter().filter_map(|(_, claim, _)| claim) {
        let tree = claim.metadata();
        let ours = |uid: &str| uid == set.object.index.uid || uid == pod.uid();
        let old = meta::list(&tree, "metadata.ownerReferences");
        let foreign = |entry: &&Tree| !ours(meta::text(entry, "uid"));
        let is_foreign = old.iter().filter(foreign).any(|entry| meta::truth(entry, "controller"));
        let wanted = owner.filter(|_| !is_foreign).map(|owner| (owner.index.uid.as_str(), true));
        let held = old.iter().map(|entry| (meta::text(entry, "uid"), meta::truth(entry, "controller")));
        let mut held = held.filter(|(uid, _)| ours(uid));
        if held.next() == wanted && held.next().is_none() {
            continue;
        }
        let mut owners: Vec<Tree> = old.iter().filter(foreign).cloned().collect();
        owners.extend(owner.filter(|_| !is_foreign).map(|owner| controller_ref(owner)));
        let mut tree = claim.tree();
        meta::set_or_remove(&mut tree, "metadata.ownerReferences", (!owners.is_empty()).then_some(owners));
        let refused =
            Note::warning(&set.object, "FailedUpdate", format!("updating the owner of claim {}: ", meta::name(&tree)));
        plan.writes.push(Planned { write: Write::Update { tree }, done: None, refused: Some(refused) });
    }
}
