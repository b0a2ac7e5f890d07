//! Validates environment variables whose values come from files in the Pod's volumes.

use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// A `fileKeyRef`.
pub(super) fn reference(path: &Path<'_>, source: &Tree, faults: &mut Faults) {
    type Rule = fn(&str) -> Vec<String>;
    let rules: [(&str, Rule); 2] = [("key", validate::env_var_name), ("volumeName", validate::dns1123_label)];
    for (field, rule) in rules {
        validate::required_name(&path.field(field), meta::text(source, field), rule, faults);
    }
    super::volumes::file_path(&path.field("path"), meta::text(source, "path"), faults);
}

/// The volumes that such references name: an `emptyDir` each, for a container has to have written the file.
pub(super) fn volumes(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    const NAME: &str = "valueFrom.fileKeyRef.volumeName";
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        let path = path.field(list);
        for (i, container) in meta::list(spec, list).iter().enumerate() {
            let path = path.index(i);
            let path = path.field("env");
            let variables = meta::list(container, "env").iter().enumerate();
            let named = variables.map(|(j, variable)| (j, meta::text(variable, NAME))).filter(|(_, n)| !n.is_empty());
            for (j, name) in named {
                let path = path.index(j);
                let path = path.field(NAME);
                match meta::list(spec, "volumes").iter().find(|volume| meta::text(volume, "name") == name) {
                    Some(volume) if meta::at(volume, "emptyDir").is_some() => {}
                    Some(_) => faults.push(Fault::invalid(path, name, "referenced volume must be of type emptyDir")),
                    None => faults.push(Fault::not_found(path, name)),
                }
            }
        }
    }
}
