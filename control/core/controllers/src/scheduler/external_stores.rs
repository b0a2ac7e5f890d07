//! Keeps a Pod that names a Redis or S3 server for its stores away from agents without those clients. An agent of an
//! earlier release would ignore the setting, and keep the data on its node.

use crate::views::Pod;

/// The volume feature of an agent that has the clients.
pub(crate) const FEATURE: &str = "external-stores";

/// Returns whether a container has such a variable in `env`. Searching the text is cheaper than decoding every variable.
pub(super) fn are_used(pod: &Pod) -> bool {
    let text = std::str::from_utf8(pod.object.json()).unwrap_or_default();
    text.contains(r#""name":"DHOW_KEYVALUE_URL"#) || text.contains(r#""name":"DHOW_BLOBSTORE_URL"#)
}
