//! ControllerRevision: a snapshot of a StatefulSet's or DaemonSet's template.

use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Path};
use crate::{Tree, meta, validate};

/// ControllerRevision.
pub(super) static CONTROLLER_REVISION: Kind = Kind::BuiltIn(&Rules {
    group: "apps",
    kind: "ControllerRevision",
    plural: "controllerrevisions",
    schema: "io.k8s.api.apps.v1.ControllerRevision",
    validate: |tree, faults| {
        validate::not_negative(&Path::root("revision"), meta::int(tree, "revision"), faults);
    },
    validate_create: |tree, faults| match tree.get("data") {
        Some(Tree::Object(_)) => {}
        None | Some(Tree::Null) => faults.push(Fault::required("data", "data is mandatory")),
        Some(_) => faults.push(Fault::required("data", "data must be a valid JSON object")),
    },
    validate_update: |new, old, faults| {
        validate::immutable(&Path::root("data"), new.get("data"), old.get("data"), faults);
    },
    columns: &[
        Column::name(),
        Column::new("Controller", "The controller that owns the revision."),
        Column::new("Revision", "The revision number."),
        Column::age(),
    ],
    cells: |tree, now| {
        let owner = meta::controller_of(tree).map_or_else(
            || "<none>".to_owned(),
            |owner| {
                let group = owner.api_version.split_once('/').map_or(String::new(), |(group, _)| format!(".{group}"));
                format!("{}{group}/{}", owner.kind.to_lowercase(), owner.name)
            },
        );
        let revision = meta::int(tree, "revision").unwrap_or(0);
        vec![meta::name(tree).into(), owner.into(), revision.into(), crate::table::age(tree, now)]
    },
    ..plain()
});
