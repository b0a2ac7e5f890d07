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

/// The most text of ConfigMaps and Secrets that is searched for one Pod. A Pod with more counts as having the variables.
const SEARCH_BYTES_MAX: usize = 8 << 20;

/// Returns whether a container has such a variable. Searching the text is cheaper than decoding every variable.
pub(super) fn are_used(cache: &Cache, pod: &Pod) -> bool {
    let text = std::str::from_utf8(pod.object.json()).unwrap_or_default();
    if text.contains(r#""name":"DHOW_KEYVALUE_URL"#) || text.contains(r#""name":"DHOW_BLOBSTORE_URL"#) {
        return true;
    }
    text.contains(r#""envFrom""#) && {
        let spec = pod.object.part("spec");
        let mut bytes = 0;
        let containers = ["initContainers", "containers"].into_iter().flat_map(|field| meta::list(&spec, field));
        let mut sources = containers.flat_map(|container| meta::list(container, "envFrom"));
        sources.any(|source| sets_one(cache, pod, source, &mut bytes))
    }
}

/// Returns whether an entry of `envFrom` may set such a variable, as far as its ConfigMap or Secret exists by now.
/// `searched` counts the bytes of these objects.
fn sets_one(cache: &Cache, pod: &Pod, source: &Tree, searched: &mut usize) -> bool {
    let prefix = meta::text(source, "prefix");
    [(resource::CONFIG_MAPS, "configMapRef.name"), (resource::SECRETS, "secretRef.name")].into_iter().any(
        |(kind, path)| {
            let key = Key::new(kind, Arc::clone(&pod.object.key.namespace), meta::text(source, path));
            let Some(object) = cache.object(&key) else { return false };
            *searched += object.json().len();
            let is_set = |variable: &&str| match variable.strip_prefix(prefix) {
                // A value that starts like such a key also counts, which errs on the safe side.
                Some(key) => std::str::from_utf8(object.json()).is_ok_and(|text| text.contains(&format!("\"{key}"))),
                None => prefix.starts_with(variable),
            };
            *searched > SEARCH_BYTES_MAX || VARIABLES.iter().any(is_set)
        },
    )
}
