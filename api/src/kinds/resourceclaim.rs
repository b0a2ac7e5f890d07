//! ResourceClaim: a request for devices.

use std::collections::BTreeSet;

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// ResourceClaim.
pub(super) static RESOURCE_CLAIM: Kind = Kind::BuiltIn(&Rules {
    group: "resource.k8s.io",
    kind: "ResourceClaim",
    plural: "resourceclaims",
    schema: "io.k8s.api.resource.v1.ResourceClaim",
    subresources: &[Subresource::Status],
    returns_deleted: true,
    default: |tree| default_requests(tree, "spec.devices.requests"),
    prepare_create: |tree| drop(meta::remove(tree, "status")),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: |tree, faults| requests(&Path::root("spec.devices.requests"), tree, "spec.devices.requests", faults),
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("spec"), new.get("spec"), old.get("spec"), faults);
    },
    columns: &[Column::name(), Column::new("State", "Whether the claim is allocated and reserved."), Column::age()],
    cells: |tree, now| vec![meta::name(tree).into(), state(tree).into(), crate::table::age(tree, now)],
    ..plain()
});

/// Asks for one device where a request does not say how many.
pub(super) fn default_requests(tree: &mut Tree, path: &str) {
    for request in common::entries(tree, path) {
        meta::at_mut(request, "exactly").into_iter().for_each(default_count);
        common::entries(request, "firstAvailable").for_each(default_count);
    }
}

fn default_count(request: &mut Tree) {
    common::set_text(request, "allocationMode", "ExactCount");
    if meta::text(request, "allocationMode") == "ExactCount" && meta::int(request, "count").unwrap_or(0) == 0 {
        meta::set(request, "count", 1);
    }
}

/// The faults of a claim's requests.
pub(super) fn requests(at: &Path<'_>, tree: &Tree, path: &str, faults: &mut Faults) {
    let mut names = BTreeSet::new();
    for (i, request) in meta::list(tree, path).iter().enumerate() {
        let at = at.index(i);
        let name = meta::text(request, "name");
        validate::push_all(&at.field("name"), name, validate::dns1123_label(name), faults);
        if !names.insert(name) {
            faults.push(Fault::duplicate(at.field("name"), name));
        }
        let alternatives = meta::list(request, "firstAvailable");
        match (meta::at(request, "exactly"), alternatives) {
            (None, []) => faults.push(Fault::required(at, "exactly one of `exactly` or `firstAvailable` is required")),
            (Some(_), [_, ..]) => {
                let words = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
                faults.push(Fault::invalid(at, Tree::Null, words));
            }
            (Some(exactly), []) => class(&at.field("exactly"), exactly, faults),
            (None, alternatives) => {
                let at = at.field("firstAvailable");
                alternatives.iter().enumerate().for_each(|(i, one)| class(&at.index(i), one, faults));
            }
        }
    }
}

fn class(at: &Path<'_>, request: &Tree, faults: &mut Faults) {
    let at = at.field("deviceClassName");
    validate::required_name(&at, meta::text(request, "deviceClassName"), validate::dns1123_subdomain, faults);
}

fn state(tree: &Tree) -> String {
    let mut states = Vec::new();
    if meta::at(tree, "metadata.deletionTimestamp").is_some() {
        states.push("deleted");
    }
    match (meta::at(tree, "status.allocation"), meta::list(tree, "status.reservedFor")) {
        (None, _) => states.push("pending"),
        (Some(_), []) => states.push("allocated"),
        (Some(_), _) => states.extend(["allocated", "reserved"]),
    }
    states.join(",")
}
