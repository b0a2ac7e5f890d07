//! Decodes only a few fields of watched objects, because every simulated node receives every change of every Node.

use dhow_client::{Client, Event, Watcher};
use serde::Deserialize;

/// The name and revision of any object, and the readiness of a Node.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    metadata: Metadata,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    resource_version: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl Summary {
    pub(crate) fn watch(client: &Client, path: &str) -> Watcher<Self> {
        client.watch_as(path, |object: &Self| object.metadata.resource_version.as_deref())
    }

    /// Returns the objects that an event shows to exist.
    pub(crate) fn present(event: Event<Self>) -> Vec<Self> {
        match event {
            Event::Restarted(list) => list,
            Event::Applied(object) => vec![object],
            Event::Deleted(_) => Vec::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.metadata.name
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
    }
}
