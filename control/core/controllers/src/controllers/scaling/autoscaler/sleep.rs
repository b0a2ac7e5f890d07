//! Scale to zero: finds the Services that may hold connections for a target without Pods, and wakes the target.
//!
//! A node that holds a connection reports it in an event on the Service, and repeats the event while it waits.

use super::{is_recent, target};
use crate::cache::{Cache, Seen};
use crate::plan::Ctx;
use crate::views::{Autoscaler, Service, resource};
use dhow_api::meta;
use dhow_state::Object;

/// On the EndpointSlices of a Service whose pods come with the first connection.
pub(crate) const WAKES: &str = "dhow.dev/wakes";
/// The reason of the events of nodes about Services that connections wait for.
const CALLED: &str = "ConnectionWaiting";
/// The time for which a call keeps a pod: what was asked meanwhile has not been measured.
const AWAKE_MS: u64 = 15_000;

/// Whether a change is a node's word that connections wait for a Service.
pub(crate) fn is_call(seen: &Seen) -> bool {
    seen.is(resource::EVENTS) && seen.new.as_ref().is_some_and(|side| called_service(&side.object).is_some())
}

/// The Service that an event says connections wait for.
pub(crate) fn called_service(event: &Object) -> Option<&str> {
    let is = |field: &str, value: &str| event.index.field(field) == Some(value);
    (is("reason", CALLED) && is("involvedObject.kind", "Service")).then(|| event.index.field("involvedObject.name"))?
}

/// Whether connections wait for the pods of an autoscaler's target, or did a moment ago.
pub(super) fn is_called(ctx: &Ctx<'_>, scaler: &Autoscaler) -> bool {
    if scaler.min > 0 || !ctx.cache.has_calls() {
        return false;
    }
    let services = ctx.cache.all::<Service>(&scaler.object.key.namespace);
    services
        .filter(|service| is_recent(ctx.now, ctx.cache.called(&service.object.key), AWAKE_MS))
        .any(|service| leads_to(ctx.cache, service, scaler))
}

/// Whether a Service's pods may all be gone because nobody needs them.
pub(crate) fn may_sleep(cache: &Cache, service: &Service) -> bool {
    let sleepers = cache.all::<Autoscaler>(&service.object.key.namespace).filter(|scaler| scaler.min == 0);
    sleepers.into_iter().any(|scaler| leads_to(cache, service, scaler))
}

/// Whether a Service selects the pods that a target makes.
fn leads_to(cache: &Cache, service: &Service, scaler: &Autoscaler) -> bool {
    let Ok(target) = target::find(cache, &scaler.object.key.namespace, &scaler.target) else { return false };
    let spec = target.object.part("spec");
    let Some(template) = meta::at(&spec, "template") else { return false };
    !service.selector.is_empty()
        && service.selector.iter().all(|(key, value)| meta::label(template, key) == Some(value.as_str()))
}

/// Whether a change may decide which Services have pods that sleep: of an autoscaler, or the coming of its target.
pub(crate) fn is_woken_by(cache: &Cache, seen: &Seen) -> bool {
    let (old, new) = seen.views::<Autoscaler>();
    if old.is_some() || new.is_some() {
        let rule = |scaler: &std::sync::Arc<Autoscaler>| (scaler.min == 0).then(|| scaler.target.clone());
        return old.and_then(rule) != new.and_then(rule);
    }
    let is_target = |scaler: &std::sync::Arc<Autoscaler>| {
        scaler.min == 0
            && *scaler.target.name == *seen.key.name
            && target::find(cache, &seen.key.namespace, &scaler.target)
                .is_ok_and(|target| target.object.key == seen.key)
    };
    seen.old.is_none() && cache.all::<Autoscaler>(&seen.key.namespace).any(is_target)
}
