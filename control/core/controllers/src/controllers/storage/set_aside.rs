//! Reports on a claim that nodes have set copies of its volume aside.

use crate::cache::{Cache, Seen};
use crate::conditions::{condition, remove_condition, set_condition};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Claim, Node, Volume, resource};
use dhow_api::meta;
use dhow_state::Key;
use serde_json::json;
use std::collections::BTreeSet;

pub(crate) const CONTROLLER: Controller = Controller { name: "volume-set-aside-controller", wakes, reconcile };

const CONDITION: &str = "CopiesSetAside";
/// Maximum copies that a message names.
const NAMED_MAX: usize = 5;
/// The time after a restore in which running agents connect again and list their unused directories.
const LISTING_MS: u64 = 20_000;

/// Keys are claims.
fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(resource::CLAIMS) {
        wake(seen.key.clone());
    } else if seen.is(resource::NODES) {
        let (old, new) = seen.views::<Node>();
        let [old, new] = [old, new].map(|node| node.map_or(&[][..], |node| &node.set_aside));
        if old != new {
            let handles: BTreeSet<&str> = old.iter().chain(new).map(|copy| copy.volume.as_str()).collect();
            let claims = cache.everywhere::<Claim>().filter(|claim| handles.contains(handle(cache, claim).as_str()));
            claims.for_each(|claim| wake(claim.object.key.clone()));
        }
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let Some(claim) = ctx.cache.get::<Claim>(key) else { return plan };
    let mut tree = claim.object.tree();
    let message = describe(ctx.cache, claim, None);
    if condition(&tree, CONDITION).map(|old| meta::text(old, "message")) == message.as_deref() {
        return plan;
    }
    if let Some(message) = message {
        let now = ctx.now.to_rfc3339();
        let entry = json!({"type": CONDITION, "status": "True", "reason": "DecisionNeeded", "message": message,
            "lastProbeTime": now, "lastTransitionTime": now});
        set_condition(&mut tree, entry);
        plan.write_noted(Write::UpdateStatus { tree }, Note::warning(&claim.object, CONDITION, message));
    } else {
        remove_condition(&mut tree, CONDITION);
        plan.write(Write::UpdateStatus { tree });
    }
    plan
}

/// Returns the reason why a `local` claim that had no volume in a restored backup does not get an empty one yet.
pub(super) fn hold(ctx: &Ctx<'_>, claim: &Claim) -> Option<Note> {
    // A generation is the time of its restore.
    let is_early = ctx.now.as_ms().unsigned_abs().abs_diff(claim.restored_generation()?) < LISTING_MS;
    let why = describe(ctx.cache, claim, claim.selected_node.as_deref())
        .or_else(|| is_early.then(|| "Waiting for the nodes to list their volumes.".to_owned()))?;
    let message = format!("The claim may have got a volume after the backup that was restored. {why}");
    Some(Note::warning(&claim.object, "ProvisioningFailed", message))
}

fn describe(cache: &Cache, claim: &Claim, except: Option<&str>) -> Option<String> {
    let handle = &handle(cache, claim);
    let nodes = cache.all::<Node>("").filter(|node| Some(&*node.object.key.name) != except);
    let copies = nodes.flat_map(|node| {
        let own = node.set_aside.iter().filter(move |copy| copy.volume == *handle);
        own.map(move |copy| format!("{} on node {}", copy.name, node.name()))
    });
    let copies: Vec<String> = copies.take(NAMED_MAX).collect();
    (!copies.is_empty()).then(|| {
        format!(
            "These copies may have data that the volume lacks: {}. An administrator can read one with `dhow volume \
             recover NODE COPY`, and free its space with `dhow volume remove NODE COPY`.",
            copies.join(", ")
        )
    })
}

fn handle(cache: &Cache, claim: &Claim) -> String {
    let volume = claim.volume.as_deref().and_then(|name| cache.named::<Volume>(name)).filter(|it| it.is_of(claim));
    volume.map_or_else(|| claim.volume_to_make(), |volume| volume.handle.clone())
}
