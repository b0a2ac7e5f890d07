//! An example of adding a kind: this file, and one line in a list.

use super::super::{Column, Kind, Rules, plain};
use crate::field::Fault;
use crate::meta;

/// Gadget.
pub(super) static GADGET: Kind = Kind::BuiltIn(&Rules {
    group: "example.org",
    kind: "Gadget",
    plural: "gadgets",
    short_names: &["gg"],
    schema: "io.k8s.api.core.v1.ConfigMap",
    validate: |tree, faults| {
        if meta::text(tree, "data.size").is_empty() {
            faults.push(Fault::required("data.size", ""));
        }
    },
    columns: &[Column::name(), Column::new("Size", "How large it is.")],
    cells: |tree, _| vec![meta::name(tree).into(), meta::text(tree, "data.size").into()],
    field_labels: &["data.size"],
    fields: |tree| vec![("data.size", meta::text(tree, "data.size").to_owned())],
    ..plain()
});
