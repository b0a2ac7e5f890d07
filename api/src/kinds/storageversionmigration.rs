//! StorageVersionMigration: a request to rewrite all stored objects of a resource.

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::Path;
use crate::{meta, validate};

const GROUP: &str = "spec.resource.group";
const RESOURCE: &str = "spec.resource.resource";

/// StorageVersionMigration.
pub(super) static STORAGE_VERSION_MIGRATION: Kind = Kind::BuiltIn(&Rules {
    group: "storagemigration.k8s.io",
    kind: "StorageVersionMigration",
    plural: "storageversionmigrations",
    namespaced: false,
    schema: "io.k8s.api.storagemigration.v1.StorageVersionMigration",
    subresources: &[Subresource::Status],
    allow_unconditional_update: false,
    prepare_create: |tree| drop(meta::remove(tree, "status")),
    prepare_update: |new, old| common::restore(new, old, "status"),
    validate: |tree, faults| {
        validate::required_name(&Path::root(RESOURCE), meta::text(tree, RESOURCE), validate::dns1035_label, faults);
        if !meta::text(tree, GROUP).is_empty() {
            validate::required_name(&Path::root(GROUP), meta::text(tree, GROUP), validate::dns1123_subdomain, faults);
        }
    },
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("spec"), new.get("spec"), old.get("spec"), faults)
    },
    validate_status: common::conditions,
    warnings: |_| {
        let instead = "rewrite the objects with `kubectl get RESOURCE -A -o json | kubectl replace -f -`";
        vec![format!("Dhow stores a StorageVersionMigration, but does not run it: {instead}")]
    },
    columns: &[
        Column::name(),
        Column::new("Resource", "The resource to migrate."),
        Column::new("Status", "The state of the migration."),
    ],
    cells: |tree, _| {
        let resource = format!("{}.{}", meta::text(tree, RESOURCE), meta::text(tree, GROUP));
        let state = ["Failed", "Succeeded", "Running"].into_iter().find(|state| meta::has_condition(tree, state));
        vec![meta::name(tree).into(), resource.trim_end_matches('.').into(), state.unwrap_or("Unknown").into()]
    },
    ..plain()
});
