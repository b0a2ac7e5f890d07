//! VolumeAttributesClass: volume attributes that can change while the volume is in use.

use super::{Column, Kind, Rules, plain, storageclass};
use crate::field::{Fault, Path};
use crate::meta;

/// Parameters of one class, and their keys and values together.
const PARAMETERS_MAX: usize = 512;
const PARAMETER_BYTES_MAX: usize = 256 * 1024;

/// VolumeAttributesClass.
pub(super) static VOLUME_ATTRIBUTES_CLASS: Kind = Kind::BuiltIn(&Rules {
    group: "storage.k8s.io",
    kind: "VolumeAttributesClass",
    plural: "volumeattributesclasses",
    short_names: &["vac"],
    namespaced: false,
    schema: "io.k8s.api.storage.v1.VolumeAttributesClass",
    returns_deleted: true,
    validate: |tree, faults| {
        storageclass::provisioner(&Path::root("driverName"), meta::text(tree, "driverName"), faults);
        let parameters: Vec<(&str, &str)> = meta::texts(tree, "parameters").collect();
        let bytes: usize = parameters.iter().map(|(key, value)| key.len() + value.len()).sum();
        if parameters.is_empty() {
            faults.push(Fault::required("parameters", "must contain at least one key/value pair"));
        } else if parameters.len() > PARAMETERS_MAX {
            faults.push(Fault::too_long("parameters", PARAMETERS_MAX));
        } else if bytes > PARAMETER_BYTES_MAX {
            faults.push(Fault::too_long("parameters", PARAMETER_BYTES_MAX));
        }
        if parameters.iter().any(|(key, _)| key.is_empty()) {
            faults.push(Fault::invalid("parameters", "", "field can not be empty."));
        }
    },
    validate_update: |new, old, faults| {
        for field in ["driverName", "parameters"] {
            if new.get(field) != old.get(field) {
                faults.push(Fault::forbidden(field, format!("updates to {field} are forbidden.")));
            }
        }
    },
    columns: &[Column::name(), Column::new("DriverName", "The driver that the class applies to."), Column::age()],
    cells: |tree, now| {
        vec![meta::name(tree).into(), meta::text(tree, "driverName").into(), crate::table::age(tree, now)]
    },
    ..plain()
});
