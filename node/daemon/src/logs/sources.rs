//! Describes the Pod that wrote a log, including the UID of its namespace.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use dhow_agent::k8s::Pod;
use dhow_api::{Tree, meta};
use dhow_logs::{Owner, Source};
use parking_lot::RwLock;

use crate::pod_views::workload::maker;

/// The UIDs of the cluster's namespaces.
///
/// Pods and namespaces arrive by separate watches, so the node may still have a Pod of a deleted namespace when it sees
/// a new one with the same name. Revisions tell them apart: a namespace is deleted after its Pods, so every version of
/// those Pods is older than the new namespace.
#[derive(Default)]
pub(crate) struct Namespaces {
    by_name: RwLock<BTreeMap<String, Namespace>>,
    has_pods: AtomicBool,
}

struct Namespace {
    uid: String,
    /// Pods of this revision or a later one belong to the namespace.
    since: u64,
}

impl Namespaces {
    /// Notes that the node starts to watch Pods. Those are read after the namespaces so far, and so belong to them.
    pub(crate) fn begin_pods(&self) {
        self.has_pods.store(true, Ordering::Relaxed);
    }

    pub(crate) fn put(&self, namespace: &Tree) {
        let name = meta::name(namespace);
        let uid = meta::text(namespace, "metadata.uid");
        let mut by_name = self.by_name.write();
        if by_name.get(name).is_none_or(|known| known.uid != uid) {
            let revision = meta::text(namespace, "metadata.resourceVersion").parse().unwrap_or(u64::MAX);
            let since = if self.has_pods.load(Ordering::Relaxed) { revision } else { 0 };
            by_name.insert(name.to_owned(), Namespace { uid: uid.to_owned(), since });
        }
    }

    pub(crate) fn remove(&self, name: &str) {
        self.by_name.write().remove(name);
    }

    /// Describes a Pod, with the UID of its namespace if that is certain.
    pub(crate) fn source(&self, pod: &Pod) -> Source {
        let source = describe(pod);
        let revision = pod.metadata.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0);
        let by_name = self.by_name.read();
        let namespace = by_name.get(&source.namespace).filter(|namespace| revision >= namespace.since);
        Source { namespace_uid: namespace.map(|namespace| namespace.uid.clone()), ..source }
    }
}

/// Describes a Pod without the UID of its namespace.
pub(crate) fn describe(pod: &Pod) -> Source {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let controller = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let mut owners = Vec::new();
    if let Some(controller) = controller {
        owners.push(Owner { kind: controller.kind.clone(), name: controller.name.clone() });
        let name = maker(pod);
        if name != controller.name {
            let kind = if controller.kind == "Job" { "CronJob" } else { "Deployment" };
            owners.push(Owner { kind: kind.to_owned(), name });
        }
    }
    Source {
        namespace: text(&pod.metadata.namespace),
        namespace_uid: None,
        name: text(&pod.metadata.name),
        uid: text(&pod.metadata.uid),
        labels: pod.metadata.labels.as_deref().cloned().unwrap_or_default(),
        owners,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_of_a_deleted_namespace_does_not_belong_to_its_successor() {
        let namespaces = Namespaces::default();
        let put = |uid: &str, revision: &str| {
            namespaces.put(&json!({"metadata": {"name": "shop", "uid": uid, "resourceVersion": revision}}));
        };
        let uid_at = |revision: &str| {
            let pod = json!({"metadata": {"namespace": "shop", "resourceVersion": revision}});
            namespaces.source(&serde_json::from_value(pod).unwrap()).namespace_uid
        };
        put("old", "20");
        namespaces.begin_pods();
        put("old", "25");
        assert_eq!(uid_at("10").as_deref(), Some("old"));
        put("new", "30");
        assert_eq!([uid_at("29"), uid_at("31")], [None, Some("new".to_owned())]);
    }
}
