//! Keeps a Pod that names a Redis or S3 server for its stores away from agents without those clients. An agent of an
//! earlier release would ignore the setting, and keep the data on its node.

use crate::cache::Cache;
use crate::views::{Pod, resource};
use dhow_api::{Tree, meta};
use dhow_state::Key;
use std::sync::Arc;

/// The volume feature of an agent that has the clients.
pub(crate) const FEATURE: &str = "external-stores";

/// The starts of the variables' names.
const VARIABLES: [&str; 2] = ["DHOW_KEYVALUE_URL", "DHOW_BLOBSTORE_URL"];

/// Returns whether a container has such a variable. Searching the text is cheaper than decoding every variable.
pub(super) fn are_used(cache: &Cache, pod: &Pod) -> bool {
    let text = std::str::from_utf8(pod.object.json()).unwrap_or_default();
    if text.contains(r#""name":"DHOW_KEYVALUE_URL"#) || text.contains(r#""name":"DHOW_BLOBSTORE_URL"#) {
        return true;
    }
    text.contains(r#""envFrom""#) && {
        let spec = pod.object.part("spec");
        let containers = ["initContainers", "containers"].into_iter().flat_map(|field| meta::list(&spec, field));
        containers.flat_map(|container| meta::list(container, "envFrom")).any(|source| sets_one(cache, pod, source))
    }
}

/// Returns whether an entry of `envFrom` sets such a variable, as far as its ConfigMap or Secret exists by now.
fn sets_one(cache: &Cache, pod: &Pod, source: &Tree) -> bool {
    let prefix = meta::text(source, "prefix");
    [(resource::CONFIG_MAPS, "configMapRef.name"), (resource::SECRETS, "secretRef.name")].into_iter().any(
        |(kind, path)| {
            let key = Key::new(kind, Arc::clone(&pod.object.key.namespace), meta::text(source, path));
            let data = cache.object(&key).map(|object| object.part("data")).unwrap_or_default();
            let mut names = data.as_object().into_iter().flatten().map(|(name, _)| format!("{prefix}{name}"));
            names.any(|name| VARIABLES.iter().any(|variable| name.starts_with(variable)))
        },
    )
}
