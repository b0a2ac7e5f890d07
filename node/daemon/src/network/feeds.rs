//! Keeps the switch's tables, and other state derived from the same objects, in sync with the API server.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;

use dhow_agent::env::ServiceLink;
use dhow_api::Tree;
use dhow_client::Event;
use dhow_mesh::{MeshError, Update};
use dhow_tasks::Stop;
use dhow_types::{Chain, NodeName};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use crate::node::register::{KEY_ANNOTATION, StoredNodeState, pod_cidrs};
use crate::shared::Shared;

/// One kind of object that the tables are made of.
struct Feed {
    path: &'static str,
    update: fn(&Tree) -> Result<Update, MeshError>,
    gone: fn(&str, &str) -> Update,
    kind: Kind,
}

/// What else than the tables is made of such an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Service,
    Slice,
    Node,
    Namespace,
    /// Nothing else.
    Policy,
}

impl Kind {
    /// How the names begin by which such objects are kept for a start without a control node.
    fn kept_as(self) -> Option<&'static str> {
        match self {
            Kind::Service => Some("service/"),
            Kind::Slice => Some("slice/"),
            Kind::Namespace => Some("namespace/"),
            Kind::Policy => Some("networkpolicy/"),
            Kind::Node => None,
        }
    }
}

const FEEDS: [(&str, Feed); 5] = [
    (
        "namespaces",
        Feed {
            path: "/api/v1/namespaces",
            update: Update::namespace,
            gone: |_, name| Update::namespace_gone(name),
            kind: Kind::Namespace,
        },
    ),
    (
        "networkpolicies",
        Feed {
            path: "/apis/networking.k8s.io/v1/networkpolicies",
            update: Update::policy,
            gone: Update::policy_gone,
            kind: Kind::Policy,
        },
    ),
    (
        "services",
        Feed { path: "/api/v1/services", update: Update::service, gone: Update::service_gone, kind: Kind::Service },
    ),
    (
        "endpointslices",
        Feed {
            path: "/apis/discovery.k8s.io/v1/endpointslices",
            update: Update::slice,
            gone: Update::slice_gone,
            kind: Kind::Slice,
        },
    ),
    (
        "nodes",
        Feed { path: "/api/v1/nodes", update: Update::node, gone: |_, name| Update::node_gone(name), kind: Kind::Node },
    ),
];

/// The tasks that feed the tables, each with what tells that its first list is in.
pub(crate) fn start(
    shared: &Arc<Shared>,
    stop: &Stop,
) -> Vec<(&'static str, impl Future<Output = ()> + Send + use<>, oneshot::Receiver<()>)> {
    FEEDS
        .into_iter()
        .map(|(name, feed)| {
            let (listed, first_list) = oneshot::channel();
            (name, follow(shared.clone(), feed, listed, stop.clone()), first_list)
        })
        .collect()
}

async fn follow(shared: Arc<Shared>, feed: Feed, listed: oneshot::Sender<()>, stop: Stop) {
    let mut listed = Some(listed);
    let mut known: BTreeSet<(String, String)> = BTreeSet::new();
    if let Some(name) = feed.kind.kept_as()
        && let Some(list) = shared.last_known.all::<Text>(name)
    {
        known = list.iter().map(name_of).collect();
        list.into_iter().for_each(|text| apply(&shared, &feed, &text));
    }
    if shared.last_known.is_offline()
        && let Some(listed) = listed.take()
    {
        let _unheard = listed.send(());
    }
    let mut objects = shared.client.watch_as(feed.path, revision_of);
    while let Some(event) = stop.or(objects.next()).await {
        match event {
            Event::Restarted(list) => {
                let present: BTreeSet<_> = list.iter().map(name_of).collect();
                for name in known.difference(&present) {
                    remove(&shared, &feed, name);
                }
                list.into_iter().for_each(|text| apply(&shared, &feed, &text));
                known = present;
                if feed.kind == Kind::Node {
                    shared.roster.enforce();
                }
                if let Some(listed) = listed.take() {
                    // Nobody waits any more if the node is being stopped.
                    let _unheard = listed.send(());
                }
            }
            Event::Applied(text) => {
                known.insert(name_of(&text));
                apply(&shared, &feed, &text);
            }
            Event::Deleted(text) => {
                let name = name_of(&text);
                remove(&shared, &feed, &name);
                known.remove(&name);
            }
        }
    }
}

/// An object as it came. A list of ten thousand takes a tenth of what its trees would, so there is one tree at a time.
type Text = Box<RawValue>;

/// What is read of an object before it has its turn.
#[derive(Default, Deserialize)]
struct Head<'a> {
    #[serde(borrow, default)]
    metadata: Metadata<'a>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow, default)]
    namespace: Cow<'a, str>,
    #[serde(borrow, default)]
    name: Cow<'a, str>,
    /// A number, so there is nothing escaped in it.
    #[serde(borrow)]
    resource_version: Option<&'a str>,
}

fn metadata(text: &Text) -> Metadata<'_> {
    let head: Result<Head<'_>, _> = serde_json::from_str(text.get());
    head.unwrap_or_default().metadata
}

fn revision_of(text: &Text) -> Option<&str> {
    metadata(text).resource_version
}

fn name_of(text: &Text) -> (String, String) {
    let Metadata { namespace, name, .. } = metadata(text);
    (namespace.into_owned(), name.into_owned())
}

fn apply(shared: &Shared, feed: &Feed, text: &Text) {
    let (namespace, name) = name_of(text);
    let tree: Tree = match serde_json::from_str(text.get()) {
        Ok(tree) => tree,
        Err(err) => {
            return tracing::warn!(%namespace, name, %err, "omitting an unreadable object from the network tables");
        }
    };
    match (feed.update)(&tree) {
        Ok(update) => shared.switch.apply(update),
        Err(err) => tracing::warn!(err = %Chain(&err), "omitting an invalid object from the network tables"),
    }
    if let Some(kind) = feed.kind.kept_as() {
        let key = format!("{kind}{namespace}/{name}");
        // What is elsewhere cannot be reached by a node that is alone.
        if feed.kind != Kind::Slice || has_endpoint_on(shared.node.as_str(), &tree) {
            shared.last_known.put_json(key, tree.to_string());
        } else {
            shared.last_known.remove(&key);
        }
    }
    match feed.kind {
        Kind::Service => {
            let key = format!("{namespace}/{name}");
            edit_links(shared, |links| match ServiceLink::of(&tree) {
                Some(link) => links.insert(key, Arc::new(link)),
                None => links.remove(&key),
            });
        }
        Kind::Node if name == shared.node.as_str() => {
            shared.ingress_selection.send_if_modified(|selection| selection.handle_node(&tree));
            shared.pod_cidrs.send_if_modified(|known| std::mem::replace(known, pod_cidrs(&tree)) != *known);
            stand(shared, StoredNodeState::of(&tree));
        }
        Kind::Namespace => {
            shared.ingress_selection.send_if_modified(|selection| selection.handle_namespace(&tree));
            shared.images.access.put_namespace(&tree);
            shared.logs.namespaces.put(&tree);
        }
        Kind::Slice => shared.control.slice(&tree),
        Kind::Node => {
            let key = tree["metadata"]["annotations"][KEY_ANNOTATION].as_str();
            shared.roster.insert(NodeName::new(name), key.map(str::to_owned));
        }
        Kind::Policy => {}
    }
}

fn remove(shared: &Shared, feed: &Feed, (namespace, name): &(String, String)) {
    shared.switch.apply((feed.gone)(namespace, name));
    if let Some(kind) = feed.kind.kept_as() {
        shared.last_known.remove(&format!("{kind}{namespace}/{name}"));
    }
    match feed.kind {
        Kind::Service => {
            edit_links(shared, |links| links.remove(&format!("{namespace}/{name}")));
        }
        Kind::Node if *name == shared.node.as_str() => stand(shared, StoredNodeState::Unknown),
        Kind::Node => shared.roster.remove(&NodeName::new(name.as_str())),
        Kind::Namespace => {
            shared.images.access.remove_namespace(name);
            shared.logs.namespaces.remove(name);
        }
        Kind::Slice => shared.control.slice_gone(namespace, name),
        Kind::Policy => {}
    }
}

fn has_endpoint_on(node: &str, slice: &Tree) -> bool {
    let endpoints = slice.get("endpoints").and_then(Tree::as_array);
    endpoints.into_iter().flatten().any(|endpoint| endpoint["nodeName"] == node)
}

fn stand(shared: &Shared, standing: StoredNodeState) {
    shared.standing.send_replace(standing);
}

fn edit_links<R>(shared: &Shared, edit: impl FnOnce(&mut BTreeMap<String, Arc<ServiceLink>>) -> R) {
    edit(&mut shared.links.write());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_head_of_an_object_is_read_from_its_text() {
        for (json, name, revision) in [
            (r#"{"spec":{},"metadata":{"name":"a","namespace":"n","resourceVersion":"7"}}"#, ("n", "a"), Some("7")),
            (r#"{"metadata":{"name":"\u0061"}}"#, ("", "a"), None),
            (r#"{"metadata":7}"#, ("", ""), None),
        ] {
            let text: Text = serde_json::from_str(json).unwrap();
            assert_eq!(name_of(&text), (name.0.to_owned(), name.1.to_owned()), "{json}");
            assert_eq!(revision_of(&text), revision, "{json}");
        }
    }
}
