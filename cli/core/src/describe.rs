//! Renders the output of `dhow describe`, with the same wording and layout as `kubectl`.
//!
//! Each kind with a custom description has an entry in [`DESCRIBERS`] and a function in a submodule; other kinds are
//! printed field by field. A describer writes tab-separated lines to a [`Page`], which aligns them. The caller fetches
//! related objects (events, the replica sets of a Deployment, the Pods of a Node) from the paths that [`related`]
//! returns.

mod agent;
mod common;
mod config;
mod containers;
mod fields;
mod namespace;
mod node;
mod page;
mod pod;
mod service;
mod volumes;
mod workload;

use common::text;
use dhow_api::Tree;
use dhow_types::Time;
use page::Page;

/// What is particular to one kind.
struct Describer {
    api_version: &'static str,
    kind: &'static str,
    /// The lists of other objects that it speaks of, by their paths.
    related: fn(&Tree) -> Vec<String>,
    /// Writes everything but the events.
    write: fn(&mut Page, &Object<'_>),
    /// Whether there is a line about events.
    tells_events: bool,
}

/// An object and what stands around it.
struct Object<'a> {
    tree: &'a Tree,
    /// The items of the lists that [`related`] has named.
    related: &'a [Vec<Tree>],
    now: Time,
}

impl Object<'_> {
    fn related(&self, index: usize) -> &[Tree] {
        self.related.get(index).map(Vec::as_slice).unwrap_or_default()
    }
}

const fn describer(
    api_version: &'static str,
    kind: &'static str,
    related: fn(&Tree) -> Vec<String>,
    write: fn(&mut Page, &Object<'_>),
) -> Describer {
    Describer { api_version, kind, related, write, tells_events: true }
}

static DESCRIBERS: &[Describer] = &[
    describer("v1", "Pod", |_| Vec::new(), pod::pod),
    describer("apps/v1", "Deployment", workload::replica_sets, workload::deployment),
    describer("apps/v1", "ReplicaSet", workload::pods, workload::replica_set),
    describer("v1", "Service", service::slices, service::service),
    describer("v1", "Node", node::around, node::node),
    describer("v1", "ConfigMap", |_| Vec::new(), config::config_map),
    describer("v1", "ServiceAccount", |_| Vec::new(), config::service_account),
    Describer { tells_events: false, ..describer("v1", "Secret", |_| Vec::new(), config::secret) },
    Describer { tells_events: false, ..describer("v1", "Namespace", namespace::policies, namespace::namespace) },
];

fn describer_of(object: &Tree) -> Option<&'static Describer> {
    let api_version = text(&object["apiVersion"]);
    let kind = text(&object["kind"]);
    DESCRIBERS.iter().find(|own| own.api_version == api_version && own.kind == kind)
}

/// The paths of the lists of other objects that an object's description speaks of. Their order is that of the lists
/// in [`RelatedObjects::related`].
pub fn related(object: &Tree) -> Vec<String> {
    describer_of(object).map_or_else(Vec::new, |own| (own.related)(object))
}

/// Objects that are shown together with the described object.
pub struct RelatedObjects {
    /// The items of the lists that [`related`] has named.
    pub related: Vec<Vec<Tree>>,
    /// The object's events, if they are to be told.
    pub events: Option<Vec<Tree>>,
    /// For ages.
    pub now: Time,
}

/// The description of an object that says its own kind.
pub fn describe(object: &Tree, around: &RelatedObjects) -> String {
    let mut page = Page::default();
    let own = Object { tree: object, related: &around.related, now: around.now };
    let describer = describer_of(object);
    match describer {
        Some(describer) => (describer.write)(&mut page, &own),
        None => fields::object(&mut page, object),
    }
    if let Some(events) = around.events.as_ref().filter(|_| describer.is_none_or(|own| own.tells_events)) {
        common::events(&mut page, events, around.now);
    }
    page.aligned()
}

#[cfg(test)]
mod tests;
