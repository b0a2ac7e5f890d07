//! ComponentStatus: the health of a control plane component. Never stored.

use super::{Column, Kind, Rules, plain};
use crate::{Tree, meta};

/// ComponentStatus.
pub static COMPONENT_STATUS: Kind = Kind::BuiltIn(&Rules {
    kind: "ComponentStatus",
    plural: "componentstatuses",
    short_names: &["cs"],
    namespaced: false,
    schema: "io.k8s.api.core.v1.ComponentStatus",
    verbs: &["get", "list"],
    deprecation: Some("v1 ComponentStatus is deprecated in v1.19+"),
    columns: &[
        Column::name(),
        Column::new("Status", "Whether the component is healthy."),
        Column::new("Message", "The component's health message."),
        Column::new("Error", "The component's error, if any."),
    ],
    cells: |tree, _| {
        let conditions = meta::list(tree, "conditions");
        let health = conditions.iter().find(|condition| meta::text(condition, "type") == "Healthy");
        let health = health.unwrap_or(&Tree::Null);
        let status = match meta::text(health, "status") {
            "True" => "Healthy",
            "False" => "Unhealthy",
            _ => "Unknown",
        };
        vec![
            meta::name(tree).into(),
            status.into(),
            meta::text(health, "message").into(),
            meta::text(health, "error").into(),
        ]
    },
    ..plain()
});
