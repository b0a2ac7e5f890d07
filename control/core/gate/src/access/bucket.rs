//! Authorizes a node's access to shared buckets (`dhow_api::bucket`): only to their ConfigMaps, and only in namespaces
//! where one of its Pods uses them.

use super::authorize::contains;
use super::pods;
use crate::request::{ResourceRequest, Verb};
use crate::view::View;
use dhow_api::bucket::{BUCKET, CHANGES_PATH, NAME_PREFIX};
use dhow_api::kinds::pod_annotations::{KEYVALUE, OF_CLUSTER};
use dhow_api::meta;

/// Whether a node reads or writes a key of a bucket, or lists those of one, for a pod of its own.
pub(super) fn allows(node: &str, verb: Verb, request: &ResourceRequest, view: &dyn View) -> bool {
    let ResourceRequest { group, resource, subresource, namespace, name, labels, .. } = request;
    if (group.as_str(), resource.as_str(), subresource.as_str()) != ("", "configmaps", "") || namespace.is_empty() {
        return false;
    }
    let is_key = match verb {
        Verb::Get | Verb::Patch | Verb::Delete => name.starts_with(NAME_PREFIX),
        Verb::List => labels.strip_prefix(BUCKET).is_some_and(|rest| rest.starts_with('=')),
        // The name is in the body: `crate::bucket::check` checks it.
        Verb::Create => true,
        _ => false,
    };
    is_key && has_sharing_pod(node, namespace, view)
}

/// Whether a node changes several keys for a pod of its own.
pub(super) fn allows_batch(node: &str, method: &str, path: &str, view: &dyn View) -> bool {
    path.strip_prefix(CHANGES_PATH).is_some_and(|namespace| method == "post" && has_sharing_pod(node, namespace, view))
}

fn has_sharing_pod(node: &str, namespace: &str, view: &dyn View) -> bool {
    pods::any_on(node, Some(namespace), KEYVALUE, view, |pod| {
        // Most pods do not have the word anywhere and need not be parsed.
        contains(pod.json(), KEYVALUE.as_bytes()) && meta::annotation(&pod.metadata(), KEYVALUE) == Some(OF_CLUSTER)
    })
}
