//! PersistentVolumeClaim: a request for storage that outlives Pods.

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain, volumes};
use crate::field::{Fault, Faults, Path};
use crate::quantity::Quantity;
use crate::{Tree, meta, selector};

/// Keeps a claim that pods use.
const FINALIZER: &str = "kubernetes.io/pvc-protection";

/// PersistentVolumeClaim.
pub(super) static PERSISTENT_VOLUME_CLAIM: Kind = Kind::BuiltIn(&Rules {
    kind: "PersistentVolumeClaim",
    plural: "persistentvolumeclaims",
    short_names: &["pvc"],
    schema: "io.k8s.api.core.v1.PersistentVolumeClaim",
    subresources: &[Subresource::Status],
    returns_deleted: true,
    default,
    prepare_create: |tree| {
        meta::set(tree, "status", json!({"phase": "Pending"}));
        volumes::protect(tree, FINALIZER);
    },
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: |tree, faults| {
        validate_spec(&Path::root("spec"), meta::at(tree, "spec").unwrap_or(&Tree::Null), faults);
    },
    validate_update,
    columns: &[
        Column::name(),
        Column::new("Status", "Whether the claim is bound."),
        Column::new("Volume", "The volume that the claim is bound to."),
        Column::new("Capacity", "The capacity of the volume."),
        Column::new("Access Modes", "The access modes of the volume."),
        Column::new("StorageClass", "The StorageClass of the volume."),
        Column::new("VolumeAttributesClass", "The class of the volume's attributes."),
        Column::age(),
        Column::new("VolumeMode", "The volume mode.").wide(),
    ],
    cells: |tree, now| {
        let bound = !meta::text(tree, "spec.volumeName").is_empty();
        let if_bound = |text: String| if bound { text } else { String::new() };
        let capacity = meta::text(tree, "status.capacity.storage");
        let capacity = if capacity.is_empty() { "0" } else { capacity };
        vec![
            meta::name(tree).into(),
            volumes::shown_phase(tree).into(),
            meta::text(tree, "spec.volumeName").into(),
            if_bound(capacity.to_owned()).into(),
            if_bound(volumes::shown_modes(tree, "status.accessModes")).into(),
            volumes::class(tree).into(),
            volumes::or_unset(tree, "spec.volumeAttributesClassName").into(),
            crate::table::age(tree, now),
            volumes::or_unset(tree, "spec.volumeMode").into(),
        ]
    },
    ..plain()
});

/// Fills a claim, or the template of one.
pub(super) fn default(tree: &mut Tree) {
    let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
    meta::map_of(spec);
    common::set_text(spec, "volumeMode", "Filesystem");
    common::canonical(spec, "resources.requests");
    common::canonical(spec, "resources.limits");
    common::set_text(tree, "status.phase", "Pending");
}

/// Finds the faults of a claim's spec.
pub(super) fn validate_spec(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    selector::validate(&path.field("selector"), &spec["selector"], faults);
    volumes::validate_modes(path, spec, faults);
    let resources = path.field("resources");
    let size = resources.key("storage");
    match meta::map(spec, "resources.requests").and_then(|requests| requests.get("storage")) {
        Some(asked) => volumes::validate_size(&size, asked, faults),
        None => faults.push(Fault::required(size, "")),
    }
}

/// What a claim asks for.
const SIZE: &str = "spec.resources.requests.storage";
/// The class of its volume's attributes.
const ATTRIBUTES: &str = "spec.volumeAttributesClassName";

/// A claim may get its volume and its class once, and ask for more and for other attributes when it is bound; the rest
/// stays as it was asked for. Whether its class lets it grow is not known here.
fn validate_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let mut kept = new.clone();
    let bound = meta::text(old, "status.phase") == "Bound";
    let unnamed = meta::text(old, "spec.volumeName").is_empty();
    let classless = meta::at(old, "spec.storageClassName").is_none();
    for (field, may_change) in
        [("spec.volumeName", unnamed), ("spec.storageClassName", classless), (ATTRIBUTES, bound), (SIZE, bound)]
    {
        match meta::at(old, field) {
            _ if !may_change => {}
            Some(before) => meta::set(&mut kept, field, before.clone()),
            None => drop(meta::remove(&mut kept, field)),
        }
    }
    if meta::at(&kept, "spec") != meta::at(old, "spec") {
        let words = "spec is immutable after creation except resources.requests and volumeAttributesClassName for \
                     bound claims";
        faults.push(Fault::forbidden(path, words));
    }
    let has_attributes = meta::at(old, "status.currentVolumeAttributesClassName").is_some();
    if has_attributes && meta::text(new, ATTRIBUTES).is_empty() && !meta::text(old, ATTRIBUTES).is_empty() {
        let to = if meta::at(new, ATTRIBUTES).is_some() { "empty string" } else { "nil" };
        let words = format!("update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil");
        faults.push(Fault::forbidden(ATTRIBUTES, words));
    }
    let size = |tree, field| Quantity::parse(meta::text(tree, field)).unwrap_or(Quantity::ZERO);
    let wanted = size(new, SIZE);
    // What could not be fulfilled may be taken back.
    if wanted < size(old, SIZE) && wanted <= size(old, "status.capacity.storage") {
        faults.push(Fault::forbidden(SIZE, "field can not be less than status.capacity"));
    }
}
