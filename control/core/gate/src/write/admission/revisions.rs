//! Protects what the revisions of a DaemonSet pin: copies of ConfigMaps and Secrets, their list, and digests of images.

use super::Attributes;
use crate::write::Context;
use dhow_api::kinds::Kind;
use dhow_api::status::ApiError;
use dhow_api::{Tree, images, meta, references};
use dhow_fleet::waves::config::{COPY_OF, LEDGER_OF};
use dhow_state::Key;
use dhow_types::Rng;

/// Keeps users from deleting an object whose content may exist nowhere else.
pub(crate) fn check_deletion(ctx: &Context<'_>, kind: &Kind, object: &Tree) -> Result<(), ApiError> {
    let is_marked = [COPY_OF, LEDGER_OF].iter().any(|key| meta::annotation(object, key).is_some());
    if ctx.user.is_none() || !is_marked || !references::RESOURCES.contains(&kind.resource().as_str()) {
        return Ok(());
    }
    let Some(owner) = meta::controller_of(object) else { return Ok(()) };
    let set = ctx.view.get(&Key::new("daemonsets.apps", meta::namespace(object), owner.name.as_str()));
    if !set.is_some_and(|set| set.index.uid == owner.uid && !set.index.deleting) {
        return Ok(());
    }
    let name = owner.name;
    let why = match meta::annotation(object, COPY_OF) {
        Some(original) => format!(
            "DaemonSet `{name}` keeps this pinned object for as long as one of its revisions needs it: \
             change `{original}` instead"
        ),
        None => format!("DaemonSet `{name}` keeps its revisions here: it goes with the DaemonSet, or with its waves"),
    };
    Err(ApiError::refused(&kind.resource(), meta::name(object), &why))
}

/// Keeps users from changing the content of such an object, or the metadata that protects it.
pub(super) fn admit_change(attributes: &Attributes<'_>, new: &Tree) -> Result<Vec<String>, ApiError> {
    let Some(old) = attributes.old else { return Ok(Vec::new()) };
    let Err(refusal) = check_deletion(attributes.ctx, attributes.kind, old) else { return Ok(Vec::new()) };
    let owner = |object| meta::controller_of(object).map(|owner| (owner.name, owner.uid));
    let is_same = ["data", "binaryData", "immutable"].iter().all(|field| old[field] == new[field])
        && [COPY_OF, LEDGER_OF].iter().all(|key| meta::annotation(old, key) == meta::annotation(new, key))
        && owner(old) == owner(new);
    if is_same { Ok(Vec::new()) } else { Err(refusal) }
}

/// Lets only the DaemonSet controller pin a Pod's images. A pin would get a digest past a policy that checks the tag.
pub(super) fn keep_pins(attributes: &Attributes<'_>, pod: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let before = attributes.old.and_then(|old| meta::annotation(old, images::PINNED));
    let is_controller =
        |pod| attributes.ctx.user.is_none() && meta::controller_of(pod).is_some_and(|owner| owner.kind == "DaemonSet");
    if meta::annotation(pod, images::PINNED) != before && !is_controller(pod) {
        images::set_pins(pod, &attributes.old.map(images::pins).unwrap_or_default());
    }
    Ok(())
}
