//! The statuses of all kinds.
//!
//! A status repeats names and references from the spec, and has an entry for each listener, parent or address. Those
//! have no patterns or limits here, so that a controller can report on an object that an earlier release accepted.

use super::schema::{Schema, int32, integer, keyed_list, list, object, one_of, string, text};
use dhow_api::Tree;
use dhow_routes::gateway::GROUP;
use serde_json::json;

pub(super) fn class() -> Schema {
    let feature = object().required("name", string(), "Name of the feature.");
    pending(&["Accepted"]).field("supportedFeatures", keyed_list("name", feature), "Features of the controller.")
}

pub(super) fn gateway() -> Schema {
    let address =
        object().field("type", string().default("IPAddress"), "Type.").required("value", text(253), "The address.");
    listener_set().field("addresses", list(address), "Addresses at which the Gateway is reachable.").field(
        "attachedListenerSets",
        int32(),
        "Number of accepted ListenerSets.",
    )
}

pub(super) fn listener_set() -> Schema {
    let kind = object().field("group", string().default(GROUP), "API group.").required("kind", string(), "Kind.");
    let listener = object()
        .required("name", string(), "Name of the listener.")
        .required("attachedRoutes", int32(), "Number of accepted routes.")
        .field("supportedKinds", list(kind), "Kinds of routes that can attach.")
        .required("conditions", conditions(), "State of the listener.");
    pending(&["Accepted", "Programmed"]).field("listeners", keyed_list("name", listener), "State of each listener.")
}

pub(super) fn route() -> Schema {
    object().required("parents", per_parent("parentRef"), "State of the route for each parent.")
}

pub(super) fn policy() -> Schema {
    object().required("ancestors", per_parent("ancestorRef"), "State of the policy for each Gateway that uses it.")
}

fn per_parent(field: &str) -> Schema {
    let parent = object()
        .field("group", string().default(GROUP), "API group.")
        .field("kind", string().default("Gateway"), "Kind.")
        .field("namespace", string(), "Namespace of the parent.")
        .required("name", string(), "Name of the parent.")
        .field("sectionName", string(), "Name of a listener or a port.")
        .field("port", int32(), "Port number.");
    let entry = object()
        .required(field, parent, "The parent that this entry describes.")
        .required("controllerName", text(253), "The controller that wrote this entry.")
        .required("conditions", conditions().non_empty(), "State for this parent.");
    list(entry)
}

/// A status whose conditions are unknown until a controller writes them.
fn pending(types: &[&str]) -> Schema {
    let unknown = |name: &&str| {
        json!({
            "type": name, "status": "Unknown", "reason": "Pending", "message": "Waiting for controller",
            "lastTransitionTime": "1970-01-01T00:00:00Z",
        })
    };
    let initial: Tree = types.iter().map(unknown).collect();
    object()
        .field("conditions", conditions().default(initial.clone()), "State of the object.")
        .default(json!({"conditions": initial}))
}

fn conditions() -> Schema {
    let generation = integer().with("format", "int64").with("minimum", 0);
    let condition = object()
        .required("type", text(316), "Name of the condition.")
        .required("status", one_of(&["True", "False", "Unknown"]), "Whether the condition holds.")
        .required("reason", text(1024), "Cause, as one word in CamelCase.")
        .required("message", string(), "Cause, as a sentence.")
        .required("lastTransitionTime", string().with("format", "date-time"), "Time of the last change of status.")
        .field("observedGeneration", generation, "The generation that the condition describes.");
    keyed_list("type", condition).at_most(8)
}
