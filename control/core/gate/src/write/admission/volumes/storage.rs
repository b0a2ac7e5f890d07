//! Admission of PersistentVolumeClaims: sets the default StorageClass, checks that the class allows expansion, and keeps
//! their volumes protected.

use crate::write::admission::Attributes;
use dhow_api::kinds;
use dhow_api::quantity::Quantity;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_state::Key;
use dhow_types::Rng;
use std::cmp::Reverse;

const CLASSES: &str = "storageclasses.storage.k8s.io";
/// Where a class was named before it had a field.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";

/// Gives a new claim that names no class the default one: the youngest that says so of itself. Without any, the claim
/// gets one when there is one.
pub(crate) fn default_class(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let named = meta::at(tree, "spec.storageClassName").is_some() || meta::annotation(tree, OLD_CLASS).is_some();
    if !attributes.is_create() || named {
        return Ok(());
    }
    let classes =
        attributes.ctx.view.list(CLASSES).into_iter().map(|class| class.tree()).filter(kinds::is_default_class);
    let rank = |class: &Tree| (meta::creation_timestamp(class), Reverse(meta::name(class).to_owned()));
    if let Some(class) = classes.max_by_key(rank) {
        meta::set(tree, "spec.storageClassName", meta::name(&class));
    }
    Ok(())
}

/// Refuses to let a claim grow whose class does not allow it.
pub(crate) fn check_growth(attributes: &Attributes<'_>, new: &Tree) -> Result<Vec<String>, ApiError> {
    let Some(old) = attributes.old else { return Ok(Vec::new()) };
    let size = |tree| Quantity::parse(meta::text(tree, "spec.resources.requests.storage")).unwrap_or(Quantity::ZERO);
    if size(new) <= size(old) {
        return Ok(Vec::new());
    }
    let class = meta::annotation(new, OLD_CLASS).unwrap_or_else(|| meta::text(new, "spec.storageClassName"));
    let class = attributes.ctx.view.get(&Key::new(CLASSES, "", class));
    if class.is_some_and(|class| meta::truth(&class.tree(), "allowVolumeExpansion")) {
        return Ok(Vec::new());
    }
    let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must \
               support resize";
    Err(ApiError::refused(&attributes.kind.resource(), meta::name(new), why))
}

/// Refuses to leave a volume without its protection while its claim exists. Nodes take that state as the order to erase
/// the data. Without both finalizers, only the object goes.
pub(crate) fn keep_protection(attributes: &Attributes<'_>, new: &Tree) -> Result<Vec<String>, ApiError> {
    const PROTECTION: &str = "kubernetes.io/pv-protection";
    let has = |volume: &Tree, finalizer: &str| meta::finalizers(volume).contains(&finalizer);
    // The controller removes the finalizer from a terminating volume that is no longer bound.
    let is_unbound = |old: &Tree| {
        meta::is_deleting(new) && meta::text(old, "spec.claimRef.uid") != meta::text(new, "spec.claimRef.uid")
    };
    let Some(old) = attributes.old.filter(|old| has(old, PROTECTION) && (!has(new, PROTECTION) || is_unbound(old)))
    else {
        return Ok(Vec::new());
    };
    let [namespace, name, uid] =
        ["namespace", "name", "uid"].map(|field| meta::text(old, &format!("spec.claimRef.{field}")));
    let claim = attributes.ctx.view.get(&Key::new("persistentvolumeclaims", namespace, name));
    let uses_it = |claim: &Tree| meta::uid(claim) == uid && meta::text(claim, "spec.volumeName") == meta::name(new);
    if has(new, "dhow.dev/local-volume") && claim.is_some_and(|claim| uses_it(&claim.tree())) {
        let why = format!(
            "without its claimRef and the finalizer {PROTECTION}, deleting the volume erases the data of the claim \
             {namespace}/{name}. A terminating volume keeps working; to keep its data after the claim too, set its \
             reclaim policy to Retain"
        );
        return Err(ApiError::refused("persistentvolumes", meta::name(new), &why));
    }
    Ok(Vec::new())
}
