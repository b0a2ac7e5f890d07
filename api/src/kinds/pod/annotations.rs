//! Dhow's Pod annotations, and warnings about unknown or misplaced ones.

use super::per_device::{CHOSEN, CONFIGURATION, PER_NODE, PER_SITE};
use super::serving::{self, HANDLER_TIMEOUT, HTTP_CLIENT_IDENTITY, HTTP_CONCURRENCY, HTTP_REQUESTS, HTTP_REUSE};
use crate::field::{Fault, Faults, Path};
use crate::images::PINNED;
use crate::{Tree, meta};

/// What all of them begin with.
const PREFIX: &str = "dhow.dev/";

/// By which a pod asks for core dumps: `true`.
pub const CORE_DUMP: &str = "dhow.dev/core-dump";

/// Who keeps the buckets of `wasi:keyvalue` that the pod opens and mounts no volume for: the containers themselves, unless
/// it says [`OF_CLUSTER`].
pub const KEYVALUE: &str = "dhow.dev/keyvalue";
/// They are the namespace's, on all nodes.
pub const OF_CLUSTER: &str = "cluster";

/// Whether a handler's `wasi:cli/run` runs in one instance with it, as in a service of wasmCloud: `true` or `false`.
pub const RUN_BESIDE_HANDLER: &str = "dhow.dev/run-beside-handler";

/// Those that say one of a few words.
const WORDS: [(&str, &[&str]); 4] = [
    (CORE_DUMP, &["true", "false"]),
    (HTTP_CLIENT_IDENTITY, &["true", "false"]),
    (KEYVALUE, &[OF_CLUSTER]),
    (RUN_BESIDE_HANDLER, &["true", "false"]),
];
const KNOWN: [&str; 10] = [
    CORE_DUMP,
    HANDLER_TIMEOUT,
    HTTP_CLIENT_IDENTITY,
    HTTP_CONCURRENCY,
    HTTP_REQUESTS,
    HTTP_REUSE,
    KEYVALUE,
    PER_NODE,
    PER_SITE,
    RUN_BESIDE_HANDLER,
];
/// Those that controllers give to their Pods.
const BY_CONTROLLERS: [&str; 5] = [CHOSEN, CONFIGURATION, PINNED, "dhow.dev/may-wait-for-code", "dhow.dev/replaces"];

/// The faults of these annotations; `path` is `metadata.annotations`, `tree` the pod or the template.
pub(super) fn validate(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    serving::validate(path, tree, faults);
    for (name, words) in WORDS {
        if let Some(value) = meta::annotation(tree, name).filter(|value| !words.contains(value)) {
            faults.push(Fault::not_supported(path.key(name), value, words));
        }
    }
}

/// What to say of annotations that nothing here reads; `path` is `metadata.annotations`, `tree` the pod or the template.
pub(super) fn warnings(path: &Path<'_>, tree: &Tree) -> Vec<String> {
    let unknown = meta::annotations(tree).filter(|(key, _)| key.starts_with(PREFIX) && !KNOWN.contains(key));
    unknown
        // `dhow compose` writes and reads the first.
        .filter(|(key, _)| !key.starts_with("dhow.dev/compose-") && !BY_CONTROLLERS.contains(key))
        .map(|(key, _)| format!("{}: unknown annotation; known annotations are {}", path.key(key), KNOWN.join(", ")))
        .collect()
}

/// What to say of a workload whose own annotations are meant for its pods, which have those of the template alone.
pub(in crate::kinds) fn misplaced(workload: &Tree, template: &Path<'_>) -> Vec<String> {
    let own = Path::root("metadata.annotations");
    let metadata = template.field("metadata");
    let path = metadata.field("annotations");
    let found = meta::annotations(workload).filter(|(key, _)| KNOWN.contains(key));
    found
        .map(|(key, _)| format!("{}: has no effect here; Pods get their annotations from {path}", own.key(key)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_mistyped_is_said_and_others_annotations_are_their_own() {
        let tree = json!({"metadata": {"annotations": {
            CORE_DUMP: "true", HTTP_REUSE: "2", "dhow.dev/http-resue": "2", "example.com/x": "y", "dhow.dev": "z",
            "dhow.dev/compose-hash": "1", "dhow.dev/replaces": "web-1", "dhow.dev/may-wait-for-code": "true"}}});
        let want = "metadata.annotations[dhow.dev/http-resue]: unknown annotation; known annotations are dhow.dev/core-dump, \
                    dhow.dev/handler-timeout, \
                    dhow.dev/http-client-identity, dhow.dev/http-concurrency, dhow.dev/http-requests, dhow.dev/http-reuse, dhow.dev/keyvalue, \
                    dhow.dev/per-node, dhow.dev/per-site, dhow.dev/run-beside-handler";
        assert_eq!(warnings(&Path::root("metadata.annotations"), &tree), [want]);
    }

    #[test]
    fn annotations_for_pods_beside_the_template_are_told_of() {
        let tree = json!({"metadata": {"annotations": {HTTP_REUSE: "2", "dhow.dev/rollout-steps": "10% 1m"}}});
        let want = "metadata.annotations[dhow.dev/http-reuse]: has no effect here; Pods get their annotations from \
                    spec.template.metadata.annotations";
        assert_eq!(misplaced(&tree, &Path::root("spec.template")), [want]);
    }

    #[test]
    fn who_says_what_means_nothing_is_told_what_does() {
        let unsupported = |name: &str, value: &str, words: &str| {
            format!("metadata.annotations[{name}]: Unsupported value: \"{value}\": supported values: {words}")
        };
        for (name, value, words) in [
            (KEYVALUE, "cluster", None),
            (KEYVALUE, "true", Some("\"cluster\"")),
            (KEYVALUE, "", Some("\"cluster\"")),
            (CORE_DUMP, "true", None),
            (CORE_DUMP, "false", None),
            (CORE_DUMP, "yes", Some("\"true\", \"false\"")),
        ] {
            let mut faults = Faults::new();
            let tree = json!({"metadata": {"annotations": {name: value}}});
            validate(&Path::root("metadata.annotations"), &tree, &mut faults);
            let want = words.map(|words| unsupported(name, value, words));
            assert_eq!(faults.iter().map(ToString::to_string).collect::<Vec<_>>(), Vec::from_iter(want));
        }
    }
}
