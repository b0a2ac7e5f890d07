//! Decides which objects a node may write Events about.

use super::fields::COMPONENTS;
use crate::access::{ingress, log_sources};
use crate::view::View;
use dhow_api::{Tree, meta};
use dhow_routes::gateway::GROUP as GATEWAY_API;
use dhow_state::Key;

/// Returns what a node is not allowed to do, if it writes an Event outside its scope.
pub(super) fn check(node: &str, view: &dyn View, old: Option<&Tree>, new: &Tree) -> Result<(), &'static str> {
    let author = old.unwrap_or(new);
    if author["reportingInstance"] != node || !COMPONENTS.contains(&meta::text(author, "reportingComponent")) {
        return Err("write an Event of another reporter");
    }
    if old.is_some() {
        return Ok(());
    }
    let namespace = meta::namespace(new);
    let object = &new["involvedObject"];
    let [api_version, kind, name] = ["apiVersion", "kind", "name"].map(|field| meta::text(object, field));
    let get = |resource: &str| view.get(&Key::new(resource, namespace, name));
    let is_allowed = match (api_version.split('/').next().unwrap_or_default(), kind) {
        ("v1", "Node") => name == node && namespace == "default" && object["namespace"].is_null(),
        _ if object["namespace"] != namespace => false,
        ("v1", "Pod") => match get("pods") {
            Some(pod) => pod.index.field("spec.nodeName") == Some(node),
            // The last Events of a Pod, and those of an offline node, arrive after its deletion.
            None => log_sources::has_served(node, namespace, view),
        },
        // Any node can have a client of a Service that is scaled to zero.
        ("v1", "Service") => new["reason"] == "ConnectionWaiting" && get("services").is_some(),
        ("networking.k8s.io", "Ingress") | (GATEWAY_API, _) => {
            let resource = view.kinds().by_kind(api_version, kind).map(|kind| kind.stored().resource());
            ingress::serves(node, view) && resource.is_some_and(|resource| get(&resource).is_some())
        }
        _ => false,
    };
    is_allowed.then_some(()).ok_or(
        "write an Event about this object: only about itself, its Pods, the routes that it serves, and a Service that \
         its connections wait for",
    )
}
