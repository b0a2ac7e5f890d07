//! Restricts the writes of nodes to the fields that agents write, each with a limit.
//!
//! Authorization lists the kinds and objects that a node may write, and [`fields`] lists their contents. Only what a
//! write changes is checked, so that the fields of others, and those that an earlier release accepted, do not block it.
//! The check runs before defaults and webhooks, whose changes are not the node's.

mod events;
mod fields;
mod shape;

use super::admission::node::enroll;
use super::{Context, Part};
use crate::access::user::User;
use crate::options::{DeleteOptions, Propagation};
use dhow_api::field::{Fault, FaultKind, Path, quote};
use dhow_api::kinds::{Kind, NODE, POD};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::Object;
use shape::{Field, Walk};

pub(crate) use fields::is_reserved;

/// Maximum length of the path in a refusal. The node chooses the keys in it.
const PATH_BYTES_MAX: usize = 400;
/// Maximum length of a container's messages in a namespace that has used up its share of the store.
const SHORT_MESSAGE_BYTES: usize = 128;

fn writer<'a>(ctx: &Context<'a>) -> Option<&'a str> {
    ctx.user.and_then(User::node)
}

/// Checks a write of an object, or of its status with the object's metadata. Cuts long messages.
pub(super) fn check(
    ctx: &Context<'_>,
    kind: &Kind,
    old: Option<(&Object, &Tree)>,
    new: &mut Tree,
    part: Part,
) -> Result<(), ApiError> {
    let Some(node) = writer(ctx) else { return Ok(()) };
    if let (Some((object, old)), Part::Status) = (old, part) {
        // Labels, for instance, would draw other Pods to a node, or other traffic to a Pod.
        meta::set(new, "metadata", old["metadata"].clone());
        return check_status(ctx, kind, object, old, new);
    }
    let old = old.map(|(_, tree)| tree);
    let resource = kind.resource();
    meta::set_or_remove(
        new,
        "metadata.managedFields",
        old.and_then(|old| meta::at(old, "metadata.managedFields")).cloned(),
    );
    let shape: &[Field] = match (resource.as_str(), old) {
        ("nodes", _) => &fields::NODE,
        ("leases.coordination.k8s.io", _) => &fields::LEASE,
        ("events", None) => &fields::NEW_EVENT,
        ("events", Some(_)) => &fields::REPEATED_EVENT,
        ("persistentvolumes", _) => &fields::VOLUME,
        ("configmaps", _) => &fields::BUCKET_KEY,
        (crate::access::certificates::REQUESTS, _) => &fields::SIGNING_REQUEST,
        (crate::access::certificates::POD_REQUESTS, _) => &fields::POD_CERTIFICATE_REQUEST,
        // Only a role that an administrator has bound to the node leads here.
        _ => return Ok(()),
    };
    // The labels and taints of a join token are not the node's choice.
    let enrolled = if *kind == NODE { enroll(node, ctx.view, old, new) } else { Tree::Null };
    let checked = Walk::new(node).object(shape, new, old.unwrap_or(&enrolled));
    checked.map_err(|fault| refusal(node, kind, meta::name(new), *fault))?;
    if resource == "events" {
        events::check(node, ctx.view, old, new).map_err(|why| not_allowed(node, kind, meta::name(new), why))?;
    }
    Ok(())
}

/// Checks the field `status` of `new`. Cuts long messages.
pub(super) fn check_status(
    ctx: &Context<'_>,
    kind: &Kind,
    object: &Object,
    old: &Tree,
    new: &mut Tree,
) -> Result<(), ApiError> {
    let (Some(node), Some(status)) = (writer(ctx), new.get_mut("status")) else { return Ok(()) };
    let checked = if *kind == POD {
        shorten_messages(status, || ctx.view.is_full(&object.key.namespace));
        check_containers(object, status, &old["status"])
            .and_then(|()| Walk::new(node).status(&fields::POD_STATUS, &Path::root("status"), status, &old["status"]))
    } else if *kind == NODE {
        Walk::new(node).status(&fields::NODE_STATUS, &Path::root("status"), status, &old["status"])
    } else {
        Ok(())
    };
    checked.map_err(|fault| refusal(node, kind, &object.key.name, *fault))
}

/// The store accepts every status, and a tenant decides the length of its containers' messages.
fn shorten_messages(status: &mut Tree, is_full: impl Fn() -> bool) {
    let lists = status.as_object_mut().into_iter().flatten().filter(|(name, _)| name.ends_with("ontainerStatuses"));
    let containers = lists.filter_map(|(_, list)| list.as_array_mut()).flatten().filter_map(Tree::as_object_mut);
    let states = containers.flatten().filter(|(name, _)| matches!(name.as_str(), "state" | "lastState"));
    let details = states.filter_map(|(_, state)| state.as_object_mut()).flat_map(|state| state.values_mut());
    for message in details.filter_map(|detail| detail.get_mut("message")) {
        if let Tree::String(text) = message
            && text.len() > SHORT_MESSAGE_BYTES
            && is_full()
        {
            text.truncate(text.floor_char_boundary(SHORT_MESSAGE_BYTES));
        }
    }
}

/// Allows one status for each container of the Pod. Its spec is only parsed if a list grows.
fn check_containers(pod: &Object, new: &Tree, old: &Tree) -> Result<(), Box<Fault>> {
    let len = |list: &Tree| list.as_array().map_or(0, Vec::len);
    for (statuses, containers, required) in [
        ("containerStatuses", "spec.containers", 1),
        ("initContainerStatuses", "spec.initContainers", 0),
        ("ephemeralContainerStatuses", "spec.ephemeralContainers", 0),
    ] {
        let count = len(&new[statuses]);
        if count > required && count > len(&old[statuses]) {
            let count_max = len(&pod.part(containers));
            if count > count_max {
                return Err(Fault::too_many(Path::root("status").field(statuses), count, count_max).into());
            }
        }
    }
    Ok(())
}

/// Refuses server-side apply, which cannot work: a node never changes the field managers.
pub(super) fn check_apply(ctx: &Context<'_>, kind: &Kind, name: &str) -> Result<(), ApiError> {
    writer(ctx).map_or(Ok(()), |node| Err(not_allowed(node, kind, name, "use server-side apply")))
}

/// Refuses the propagation policies that add a finalizer and change the object's dependents.
pub(super) fn check_deletion(
    ctx: &Context<'_>,
    kind: &Kind,
    name: &str,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let node = writer(ctx).filter(|_| options.propagation.is_some_and(|policy| policy != Propagation::Background));
    node.map_or(Ok(()), |node| Err(not_allowed(node, kind, name, "use a `propagationPolicy` other than Background")))
}

#[cold]
fn refusal(node: &str, kind: &Kind, name: &str, mut fault: Fault) -> ApiError {
    fault.path.truncate(fault.path.floor_char_boundary(PATH_BYTES_MAX));
    if fault.kind == FaultKind::Forbidden {
        return not_allowed(node, kind, name, &format!("change `{}`{}", fault.path, fault.detail));
    }
    ApiError::invalid(&kind.qualified(), name, &[fault])
}

fn not_allowed(node: &str, kind: &Kind, name: &str, what: &str) -> ApiError {
    ApiError::refused(&kind.resource(), name, &format!("node {} is not allowed to {what}", quote(node)))
}
