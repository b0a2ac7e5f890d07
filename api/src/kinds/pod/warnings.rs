//! Warnings about Pod settings that are valid but probably unintended.

use super::annotations;
use crate::field::{Path, quote};
use crate::quantity::Quantity;
use crate::{Tree, meta};

/// What to tell whoever writes a pod or a template, `tree`; its parts lie at these paths.
pub(in crate::kinds) fn of(metadata: &Path<'_>, spec: &Path<'_>, tree: &Tree) -> Vec<String> {
    let mut words = annotations::warnings(&metadata.field("annotations"), tree);
    for list in ["initContainers", "containers"] {
        let path = spec.field(list);
        for (i, container) in meta::list(tree, &format!("spec.{list}")).iter().enumerate() {
            fractions(&path.index(i), container, &mut words);
            hidden(&path.index(i).field("env"), container, &mut words);
        }
    }
    unsupported_keys(&spec.field("volumes"), tree, &mut words);
    words
}

fn unsupported_keys(path: &Path<'_>, tree: &Tree, words: &mut Vec<String>) {
    for (i, volume) in meta::list(tree, "spec.volumes").iter().enumerate() {
        let types = meta::list(volume, "projected.sources").iter().map(|it| meta::text(it, "podCertificate.keyType"));
        for key_type in types.filter(|it| ["RSA3072", "RSA4096", "ECDSAP521"].contains(it)) {
            let instead = "use ECDSAP256, ECDSAP384 or ED25519";
            let path = path.index(i);
            words.push(format!("{path}: Dhow cannot generate {key_type} keys, so the Pod will not start: {instead}"));
        }
    }
}

/// Whoever writes `memory: 100m` means mebibytes and gets a tenth of a byte, by which the container ends at once.
fn fractions(path: &Path<'_>, container: &Tree, words: &mut Vec<String>) {
    for map in ["resources.limits", "resources.requests"] {
        let path = path.field(map);
        for name in ["memory", "ephemeral-storage"] {
            let amount = meta::map(container, map).and_then(|map| Quantity::from_tree(map.get(name)?));
            if let Some(amount) = amount.filter(|amount| !amount.is_whole()) {
                let path = path.key(name);
                let amount = quote(&amount.to_canonical());
                words.push(format!("{path}: fractional byte value {amount} is invalid, must be an integer"));
            }
        }
    }
}

/// A variable that is set twice has the later value, and `kubectl apply` merges the two into one. The later one may build
/// on the earlier: `$(PATH):/more`.
fn hidden(path: &Path<'_>, container: &Tree, words: &mut Vec<String>) {
    let mut names = std::collections::BTreeSet::new();
    for (i, variable) in meta::list(container, "env").iter().enumerate() {
        let name = meta::text(variable, "name");
        let value = meta::text(variable, "value");
        let before = format!("$({name})");
        let builds_on_it = value.contains(&before) && value != before && meta::at(variable, "valueFrom").is_none();
        if !names.insert(name) && !builds_on_it {
            let path = path.index(i);
            let name = quote(name);
            words.push(format!("{path}: hides previous definition of {name}, which may be dropped when using apply"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parts_of_bytes_are_told_of() {
        let tree = json!({"spec": {
            "initContainers": [{"resources": {"limits": {"ephemeral-storage": "1500m", "cpu": "100m"}}}],
            "containers": [{}, {"resources": {"limits": {"memory": "64Mi"}, "requests": {"memory": "100m"}}}]}});
        let want = [
            "spec.initContainers[0].resources.limits[ephemeral-storage]: fractional byte value \"1500m\" is invalid, must \
             be an integer",
            "spec.containers[1].resources.requests[memory]: fractional byte value \"100m\" is invalid, must be an integer",
        ];
        assert_eq!(of(&Path::root("metadata"), &Path::root("spec"), &tree), want);
    }

    #[test]
    fn unsupported_key_types_get_a_warning() {
        let sources = ["ED25519", "RSA3072"].map(|key_type| json!({"podCertificate": {"keyType": key_type}}));
        let volumes = json!([{"emptyDir": {}}, {"projected": {"sources": sources}}]);
        let want = "spec.volumes[1]: Dhow cannot generate RSA3072 keys, so the Pod will not start: \
                    use ECDSAP256, ECDSAP384 or ED25519";
        assert_eq!(of(&Path::root("metadata"), &Path::root("spec"), &json!({"spec": {"volumes": volumes}})), [want]);
    }

    #[test]
    fn variables_that_hide_others_are_told_of() {
        let env = json!([{"name": "A", "value": "1"}, {"name": "B"}, {"name": "A", "value": "$(A):2"},
            {"name": "A", "value": "3"}, {"name": "B", "valueFrom": {}}]);
        let tree = json!({"spec": {"containers": [{"env": env}]}});
        let at = "spec.containers[0].env";
        let tail = "which may be dropped when using apply";
        let want =
            [(3, "A"), (4, "B")].map(|(i, name)| format!("{at}[{i}]: hides previous definition of \"{name}\", {tail}"));
        assert_eq!(of(&Path::root("metadata"), &Path::root("spec"), &tree), want);
    }
}
