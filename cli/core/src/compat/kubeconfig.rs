//! Rewrites the entries that earlier releases have merged into a kubeconfig.

use crate::kubeconfig::{SERVERS_EXTENSION, USER_COMMON, entries, retain};
use serde_json::{Map, Value as Tree, json};

/// Removes the administrator whom earlier versions wrote under the common name, unless another context uses it.
pub(crate) fn remove_common_user(file: &mut Map<String, Tree>, before: &Map<String, Tree>, own: &Map<String, Tree>) {
    let uses = |context: &Tree| context["context"]["user"] == USER_COMMON;
    let is_own = |context: &Tree| entries(own, "contexts").any(|known| known["name"] == context["name"]);
    if entries(before, "contexts").any(|context| uses(context) && is_own(context))
        && !entries(file, "contexts").any(uses)
    {
        retain(file, "users", |user| user["name"] != USER_COMMON);
    }
}

/// Puts the bare lists of servers that earlier releases wrote into objects. The Java client fabric8 refuses the whole
/// file if any cluster has such a list.
pub(crate) fn wrap_server_lists(file: &mut Map<String, Tree>) {
    let clusters = file.get_mut("clusters").and_then(Tree::as_array_mut).into_iter().flatten();
    let extensions =
        clusters.filter_map(|cluster| cluster.pointer_mut("/cluster/extensions")?.as_array_mut()).flatten();
    for entry in extensions.filter(|entry| entry["name"] == SERVERS_EXTENSION && entry["extension"].is_array()) {
        entry["extension"] = json!({"servers": entry["extension"].take()});
    }
}
