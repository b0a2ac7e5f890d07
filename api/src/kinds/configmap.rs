//! ConfigMap: configuration data for Pods.

use super::common::{BYTES_MAX, decoded_len, immutable_data};
use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// ConfigMap.
pub static CONFIG_MAP: Kind = Kind::BuiltIn(&Rules {
    kind: "ConfigMap",
    plural: "configmaps",
    short_names: &["cm"],
    schema: "io.k8s.api.core.v1.ConfigMap",
    validate: validate_data,
    validate_update: |new, old, faults| immutable_data(new, old, &["data", "binaryData"], faults),
    columns: &[Column::name(), Column::new("Data", "The number of entries."), Column::age()],
    cells: |tree, now| {
        let entries = meta::map(tree, "data").map_or(0, |map| map.len())
            + meta::map(tree, "binaryData").map_or(0, |map| map.len());
        vec![meta::name(tree).into(), entries.to_string().into(), crate::table::age(tree, now)]
    },
    ..plain()
});

fn validate_data(tree: &Tree, faults: &mut Faults) {
    let binary = meta::map(tree, "binaryData");
    let mut bytes = 0;
    let path = Path::root("data");
    for (key, value) in meta::texts(tree, "data") {
        validate::push_all(&path.key(key), key, validate::config_key(key), faults);
        if binary.is_some_and(|binary| binary.contains_key(key)) {
            faults.push(Fault::invalid(path.key(key), key, "duplicate of key present in binaryData"));
        }
        bytes += value.len();
    }
    let path = Path::root("binaryData");
    for (key, value) in meta::texts(tree, "binaryData") {
        validate::push_all(&path.key(key), key, validate::config_key(key), faults);
        bytes += decoded_len(value);
    }
    if bytes > BYTES_MAX {
        faults.push(Fault::too_long("", BYTES_MAX));
    }
}
