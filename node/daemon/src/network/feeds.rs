//! Keeps the switch's tables, and other state derived from the same objects, in sync with the API server.

pub(crate) mod derived;
pub(crate) mod readiness;
mod site;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dhow_api::feed::Mirror;
use dhow_api::{Tree, meta};
use dhow_client::{Client, Event};
use dhow_mesh::claims::SETTINGS_NAMESPACE;
use dhow_mesh::{MeshError, Update};
use dhow_switch::Switch;
use dhow_tasks::Stop;
use dhow_types::{Chain, NodeName};
use futures_util::future::{join_all, join4};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use crate::cluster::feed::Source;
use crate::cluster::site::Site;
use crate::last_known::LastKnown;
use crate::layout::Layout;
use crate::network::feeds::derived::Derived;
use crate::network::workloads::Workloads;
use crate::sandbox::Sandboxes;

/// The label by which an EndpointSlice names its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Fills the network tables from watches, a Site's feed or the saved state.
pub(crate) struct Feeder {
    pub(crate) feed: crate::cluster::feed::Feed,
    /// True if the node has shares, whose volumes a Site's feed must include.
    pub(crate) has_shares: bool,
    pub(crate) node: NodeName,
    pub(crate) client: Client,
    pub(crate) site: Site,
    pub(crate) last_known: Arc<LastKnown>,
    pub(crate) layout: Layout,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) switch: Switch,
    pub(crate) derived: Derived,
    pub(crate) readiness: readiness::Readiness,
}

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
    fn kept_as(self) -> &'static str {
        match self {
            Kind::Service => "service/",
            Kind::Slice => "slice/",
            Kind::Namespace => "namespace/",
            Kind::Policy => "networkpolicy/",
            Kind::Node => "node/",
        }
    }
}

const FEEDS: [Feed; 5] = [
    Feed {
        path: "/api/v1/namespaces",
        update: Update::namespace,
        gone: |_, name| Update::namespace_gone(name),
        kind: Kind::Namespace,
    },
    Feed {
        path: "/apis/networking.k8s.io/v1/networkpolicies",
        update: Update::policy,
        gone: Update::policy_gone,
        kind: Kind::Policy,
    },
    Feed {
        path: "/api/v1/nodes?view=peers",
        update: Update::node,
        gone: |_, name| Update::node_gone(name),
        kind: Kind::Node,
    },
    Feed { path: "/api/v1/services", update: Update::service, gone: Update::service_gone, kind: Kind::Service },
    Feed {
        path: "/apis/discovery.k8s.io/v1/endpointslices",
        update: Update::slice,
        gone: Update::slice_gone,
        kind: Kind::Slice,
    },
];

/// Returns the task that feeds the tables, and a signal for the first list of each.
pub(crate) fn start(feeder: Feeder, stop: Stop) -> (impl Future<Output = ()> + Send, Vec<oneshot::Receiver<()>>) {
    let table = |feed| {
        let (listed, first_list) = oneshot::channel();
        (Table { feed, known: Mutex::default(), listed: Mutex::new(Some(listed)) }, first_list)
    };
    let (tables, lists): (Vec<Table>, _) = FEEDS.into_iter().map(table).unzip();
    // Before the tables know another node, whose reports the switch would otherwise believe.
    let workloads = Workloads::new(feeder.client.clone(), feeder.last_known.clone());
    feeder.switch.set_verifier(workloads.clone().verifier());
    let task = async move {
        let restored = join_all(tables.iter().map(|table| table.restore(&feeder)));
        stop.or(join4(restored, follow(&feeder, &tables), readiness::follow(&feeder), workloads.recheck())).await;
    };
    (task, lists)
}

/// Follows the feed while the node has a site, and watches the whole cluster otherwise.
async fn follow(feeder: &Feeder, tables: &[Table]) {
    if let Some(frames) = site::open(feeder, &Mirror::default()).await {
        site::follow(feeder, tables, frames).await;
    }
    loop {
        let unlisted = AtomicUsize::new(tables.len());
        let frames = tokio::select! {
            _ = join_all(tables.iter().map(|table| table.watch(feeder, &unlisted))) => return,
            frames = site::joined(feeder) => frames,
        };
        site::follow(feeder, tables, frames).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// The state that an earlier agent saved.
    Disk,
    Watch,
    Feed,
}

/// A namespace and a name.
type Name = (String, String);

/// The objects of one kind that the tables have.
struct Table {
    feed: Feed,
    known: Mutex<BTreeSet<Name>>,
    /// Taken by the first list.
    listed: Mutex<Option<oneshot::Sender<()>>>,
}

impl Table {
    /// Takes in the saved objects if the node gives up waiting for a control node.
    async fn restore(&self, feeder: &Feeder) {
        let saved: Vec<Text> = feeder.last_known.fallback(self.feed.kind.kept_as()).await;
        if self.listed.lock().is_some() {
            self.update(feeder, Origin::Disk, &saved, |_| true);
        }
    }

    /// Watches the kind in the whole cluster. The last of the `unlisted` kinds lets the node's other watches begin.
    async fn watch(&self, feeder: &Feeder, unlisted: &AtomicUsize) {
        let mut objects = feeder.client.watch_as(self.feed.path, revision_of);
        let mut is_listed = false;
        loop {
            match objects.next().await {
                Event::Restarted(list) => {
                    let present: BTreeSet<_> = list.iter().map(name_of).collect();
                    self.update(feeder, Origin::Watch, &list, |name| present.contains(name));
                    if !std::mem::replace(&mut is_listed, true) && unlisted.fetch_sub(1, Ordering::Relaxed) == 1 {
                        feeder.feed.publish(Source::Watches);
                    }
                }
                Event::Applied(text) => {
                    self.known.lock().insert(name_of(&text));
                    apply(feeder, &self.feed, Origin::Watch, &text);
                }
                Event::Deleted(text) => {
                    let name = name_of(&text);
                    remove(feeder, &self.feed, &name);
                    self.known.lock().remove(&name);
                }
            }
        }
    }

    /// Applies objects and removes those that do not stay. The table counts as listed afterwards.
    fn update(&self, feeder: &Feeder, origin: Origin, changed: &[Text], stays: impl Fn(&Name) -> bool) {
        let mut known = self.known.lock();
        let gone: Vec<Name> = known.iter().filter(|name| !stays(name)).cloned().collect();
        let remove_gone = || gone.iter().for_each(|name| remove(feeder, &self.feed, name));
        // A replaced policy or slice must leave no gap. Other objects first release their addresses.
        let overlaps = matches!(self.feed.kind, Kind::Policy | Kind::Slice);
        if !overlaps {
            remove_gone();
        }
        changed.iter().for_each(|text| apply(feeder, &self.feed, origin, text));
        if overlaps {
            remove_gone();
        }
        gone.iter().for_each(|name| _ = known.remove(name));
        known.extend(changed.iter().map(name_of));
        // Only a node of a Site saves Nodes. It must not forget a removal when it restarts offline.
        if self.feed.kind == Kind::Node && (origin != Origin::Disk || !changed.is_empty()) {
            feeder.derived.roster.enforce();
        }
        if let Some(listed) = self.listed.lock().take() {
            // Nobody waits any more if the node is being stopped.
            let _unheard = listed.send(());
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

fn apply(feeder: &Feeder, feed: &Feed, origin: Origin, text: &Text) {
    let (namespace, name) = name_of(text);
    let tree: Tree = match serde_json::from_str(text.get()) {
        Ok(tree) => tree,
        Err(err) => {
            return tracing::warn!(%namespace, name, %err, "omitting an unreadable object from the network tables");
        }
    };
    match (feed.update)(&readiness::corrected(feeder, &tree)) {
        Ok(update) => feeder.switch.apply(update),
        Err(err) => tracing::warn!(err = %Chain(&err), "omitting an invalid object from the network tables"),
    }
    if feed.kind == Kind::Namespace && name == SETTINGS_NAMESPACE {
        feeder.switch.change_claims(|claims| claims.apply_settings(&tree));
        if let Some(ranges) = Update::ranges(&tree) {
            feeder.switch.apply(ranges);
        }
        let duty = "reading the list of outer Services on kube-system";
        if let Some(outer) = feeder.switch.duties().report(duty, Update::outer_services(&tree)) {
            feeder.switch.apply(outer);
        }
    }
    // The nodes of a site can reach each other offline. Any other node is alone then.
    let is_kept = match (feed.kind, origin) {
        (Kind::Node, Origin::Watch) => false,
        (Kind::Slice, Origin::Watch) => has_endpoint_on(feeder.node.as_str(), &tree),
        // The control nodes have a file of their own.
        (Kind::Slice, _) => (namespace.as_str(), meta::label(&tree, SERVICE_NAME)) != ("default", Some("kubernetes")),
        _ => true,
    };
    let key = format!("{}{namespace}/{name}", feed.kind.kept_as());
    if is_kept {
        feeder.last_known.put_json(key, tree.to_string());
    } else {
        feeder.last_known.remove(&key);
    }
    feeder.derived.put(feed.kind, origin, &(namespace, name), &tree);
}

fn remove(feeder: &Feeder, feed: &Feed, object: &Name) {
    let (namespace, name) = object;
    feeder.switch.apply((feed.gone)(namespace, name));
    feeder.last_known.remove(&format!("{}{namespace}/{name}", feed.kind.kept_as()));
    feeder.derived.remove(feed.kind, object);
}

fn has_endpoint_on(node: &str, slice: &Tree) -> bool {
    let endpoints = slice.get("endpoints").and_then(Tree::as_array);
    endpoints.into_iter().flatten().any(|endpoint| endpoint["nodeName"] == node)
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
