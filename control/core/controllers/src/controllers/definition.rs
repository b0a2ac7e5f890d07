//! CustomResourceDefinitions: deletes the objects of a definition before it is removed, and accepts conflicting names
//! as soon as they become free.

use crate::cache::{Cache, Seen};
use crate::controllers::workloads::pods::cost_us;
use crate::io::{Propagation, Write};
use crate::plan::{Controller, Ctx, Plan, delete, without_finalizer};
use dhow_api::kinds::{DEFINITION_CLEANUP, DEFINITIONS, accept_names, set_terminating};
use dhow_api::meta;
use dhow_state::{Key, Object};
use std::sync::Arc;

/// Deletions that one round asks for.
const BURST_MAX: usize = 500;

pub(crate) const CONTROLLER: Controller = Controller { name: "customresourcedefinition-controller", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if !seen.is(DEFINITIONS) {
        let is_last_step = seen.new.is_none() && cache.kinds().definition(&seen.key.resource).is_some();
        if is_last_step {
            wake(Key::new(DEFINITIONS, "", Arc::clone(&seen.key.resource)));
        }
        return;
    }
    wake(seen.key.clone());
    let group = seen.key.name.split_once('.').map_or("", |(_, group)| group);
    for other in cache.kinds().definitions(group).filter(|other| !other.has_its_names()) {
        wake(Key::new(DEFINITIONS, "", other.resource()));
    }
}

fn reconcile(ctx: &Ctx<'_>, key: &Key) -> Plan {
    let mut plan = Plan::default();
    match ctx.cache.object(key) {
        Some(definition) if definition.index.deleting => clean_up(ctx, definition, &mut plan),
        Some(definition) if ctx.cache.kinds().definition(&key.name).is_some_and(|it| !it.has_its_names()) => {
            let before = definition.tree();
            let mut tree = before.clone();
            accept_names(&mut tree, ctx.cache.kinds(), ctx.now);
            if tree != before {
                plan.write(Write::UpdateStatus { tree });
            }
        }
        _ => {}
    }
    plan
}

/// Deletes the objects of a definition, and lets it go when none is left.
fn clean_up(ctx: &Ctx<'_>, definition: &Object, plan: &mut Plan) {
    let before = definition.tree();
    if !meta::finalizers(&before).contains(&DEFINITION_CLEANUP) {
        return;
    }
    let left: Vec<&Arc<Object>> = ctx.cache.everywhere_of(&definition.key.name).collect();
    let (reason, message) = match left.is_empty() {
        true => ("InstanceDeletionCompleted", "removed all instances"),
        false => ("InstanceDeletionInProgress", "CustomResource deletion is in progress"),
    };
    let mut tree = before.clone();
    set_terminating(&mut tree, !left.is_empty(), reason, message, ctx.now);
    if tree != before {
        plan.write(Write::UpdateStatus { tree });
    } else if left.is_empty() {
        plan.write(Write::Update { tree: without_finalizer(definition, DEFINITION_CLEANUP) });
    }
    for object in left.iter().filter(|object| !object.index.deleting).take(BURST_MAX) {
        plan.write(delete(object, Propagation::Background));
    }
    if plan.writes.is_empty() {
        plan.cost_us = cost_us(left.len());
    }
}
