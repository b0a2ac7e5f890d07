//! Parsed views of the objects that the controllers and the scheduler read, made once for each change.
//!
//! To add a kind, write its view in a file of its own (or beside related ones) and add one line to the table in
//! [`views!`]. The cache then serves it: `cache.get::<T>(key)`, `cache.all::<T>(namespace)`, `side.get::<T>()`.
//!
//! A view keeps the stored object by reference (its bytes are shared with the store), so that a controller parses the
//! whole tree only when it has an update to write. Reading a view never fails: missing or malformed fields are empty,
//! because the API refuses such objects before they are stored.

mod affinity;
mod autoscaler;
mod budget;
mod content;
mod ingress;
mod job;
mod neighbours;
mod node;
mod pod;
mod quota;
mod resources;
mod revision;
mod scale;
mod secret;
mod service;
mod site;
mod snapshot;
mod statefulset;
mod storage;
mod taints;
mod template;
mod workload;

pub(crate) use affinity::Term;
pub(crate) use autoscaler::{Autoscaler, Behavior, Goal, Identifier, Metric, Pace, Policy, Reference, Select, Source};
pub(crate) use budget::Budget;
pub(crate) use content::{ConfigMap, Content, LEDGER};
pub(crate) use ingress::{ACME_SECRET, Ingress, Issuer, secret_of_attempts};
pub(crate) use job::{Concurrency, CronJob, Job};
pub(crate) use neighbours::{Label, Neighbours, PodTerm, Spread};
pub(crate) use node::{ConditionStatus, Entry, Node, Taint, VOLUME_FEATURES, volume_features};
pub(crate) use pod::{Code, Phase, Pod, TRACKING_FINALIZER};
pub(crate) use quota::Quota;
pub(crate) use resources::Resources;
pub(crate) use revision::{Revision, revision_data};
pub(crate) use scale::custom_scale;
pub(crate) use secret::Secret;
pub(crate) use service::{FAMILIES, Service, Target, Traffic};
pub(crate) use site::Site;
pub use snapshot::SNAPSHOT_GROUP;
pub(crate) use snapshot::{DataSource, Snapshot, SnapshotContent};
pub(crate) use statefulset::{DaemonSet, StatefulSet};
pub(crate) use storage::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, Claim, Class, HOSTNAME, SELECTED_NODE, Volume, bound_volume, claim_ref,
};
pub(crate) use taints::{
    NOT_READY, Toleration, UNREACHABLE, UNSCHEDULABLE, evicts_by_condition, has_lost_pods, is_condition_taint,
    stays_on_lost_node, taints_of_condition, template_tolerations, tolerations,
};
pub(crate) use template::{POD_TEMPLATE_HASH, REVISION_HASH, Template};
pub(crate) use workload::{Counts, Deployment, Marks, ReplicaSet, ReplicationController, annotation, round_up};

use dhow_api::kinds::Kinds;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use serde::Deserialize;
use std::sync::Arc;

/// The resource names that the code mentions.
pub(crate) mod resource {
    pub(crate) const PODS: &str = "pods";
    pub(crate) const NODES: &str = "nodes";
    pub(crate) const NAMESPACES: &str = "namespaces";
    pub(crate) const SITES: &str = dhow_api::site::RESOURCE;
    pub(crate) const SERVICES: &str = "services";
    pub(crate) const EVENTS: &str = "events";
    pub(crate) const ENDPOINTS: &str = "endpoints";
    pub(crate) const SERVICE_ACCOUNTS: &str = "serviceaccounts";
    pub(crate) const CONFIG_MAPS: &str = "configmaps";
    pub(crate) const LEASES: &str = "leases.coordination.k8s.io";
    pub(crate) const REPLICA_SETS: &str = "replicasets.apps";
    pub(crate) const REPLICATION_CONTROLLERS: &str = "replicationcontrollers";
    pub(crate) const STATEFUL_SETS: &str = "statefulsets.apps";
    pub(crate) const DAEMON_SETS: &str = "daemonsets.apps";
    pub(crate) const REVISIONS: &str = "controllerrevisions.apps";
    pub(crate) const JOBS: &str = "jobs.batch";
    pub(crate) const CRON_JOBS: &str = "cronjobs.batch";
    pub(crate) const AUTOSCALERS: &str = "horizontalpodautoscalers.autoscaling";
    pub(crate) const BUDGETS: &str = "poddisruptionbudgets.policy";
    pub(crate) const QUOTAS: &str = "resourcequotas";
    pub(crate) const SECRETS: &str = "secrets";
    pub(crate) const DEPLOYMENTS: &str = "deployments.apps";
    pub(crate) const CLAIMS: &str = "persistentvolumeclaims";
    pub(crate) const VOLUMES: &str = "persistentvolumes";
    pub(crate) const CLUSTER_ROLES: &str = "clusterroles.rbac.authorization.k8s.io";
    pub(crate) const CERTIFICATE_REQUESTS: &str = "certificatesigningrequests.certificates.k8s.io";
    pub(crate) const CLASSES: &str = "storageclasses.storage.k8s.io";
    pub(crate) const SNAPSHOTS: &str = "volumesnapshots.snapshot.storage.k8s.io";
    pub(crate) const SNAPSHOT_CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
    pub(crate) const SNAPSHOT_CLASSES: &str = "volumesnapshotclasses.snapshot.storage.k8s.io";
    pub(crate) const INGRESSES: &str = "ingresses.networking.k8s.io";
    pub(crate) const INGRESS_CLASSES: &str = "ingressclasses.networking.k8s.io";
    pub(crate) const GATEWAYS: &str = "gateways.gateway.networking.k8s.io";
    pub(crate) const GATEWAY_CLASSES: &str = "gatewayclasses.gateway.networking.k8s.io";
}

/// A kind of object that the cache keeps parsed.
pub(crate) trait Viewed: Sized + 'static {
    /// Plural and group.
    const RESOURCE: &'static str;
    /// The view as this kind; `None` if it is of another.
    fn of(view: &View) -> Option<&Arc<Self>>;
}

/// Makes [`View`], the function that parses one, and [`Viewed`] for each kind of the table. Each type has a function
/// `read(&Arc<Object>) -> Self`.
macro_rules! views {
    ($($kind:ident: $resource:ident,)*) => {
        /// A parsed object; cheap to clone.
        #[derive(Clone, Debug)]
        pub(crate) enum View {
            $($kind(Arc<$kind>),)*
            Other,
        }

        /// Parses the view of an object.
        pub(crate) fn view(object: &Arc<Object>) -> View {
            match &*object.key.resource {
                $(resource::$resource => View::$kind(Arc::new($kind::read(object))),)*
                _ => View::Other,
            }
        }

        $(impl Viewed for $kind {
            const RESOURCE: &'static str = resource::$resource;
            fn of(view: &View) -> Option<&Arc<Self>> {
                if let View::$kind(found) = view { Some(found) } else { None }
            }
        })*
    };
}

views! {
    Pod: PODS,
    Node: NODES,
    Site: SITES,
    ReplicaSet: REPLICA_SETS,
    ReplicationController: REPLICATION_CONTROLLERS,
    Deployment: DEPLOYMENTS,
    StatefulSet: STATEFUL_SETS,
    DaemonSet: DAEMON_SETS,
    Revision: REVISIONS,
    Job: JOBS,
    CronJob: CRON_JOBS,
    Budget: BUDGETS,
    Autoscaler: AUTOSCALERS,
    Quota: QUOTAS,
    Service: SERVICES,
    Claim: CLAIMS,
    Volume: VOLUMES,
    Class: CLASSES,
    Snapshot: SNAPSHOTS,
    SnapshotContent: SNAPSHOT_CONTENTS,
    Ingress: INGRESSES,
    Secret: SECRETS,
    ConfigMap: CONFIG_MAPS,
}

/// The same where an object of its name has a view. Kinds that change often share with their former view what is the same.
pub(crate) fn view_after(object: &Arc<Object>, old: Option<&View>) -> View {
    match old {
        Some(View::Pod(old)) => View::Pod(Arc::new(Pod::read_after(object, Some(old)))),
        Some(View::ReplicaSet(old)) => View::ReplicaSet(Arc::new(ReplicaSet::read_after(object, Some(old)))),
        Some(View::Deployment(old)) => View::Deployment(Arc::new(Deployment::read_after(object, Some(old)))),
        _ => view(object),
    }
}

/// Deserializes a part of an object straight from its bytes, without a tree in between: there are very many pods.
pub(crate) fn read<'a, T: Deserialize<'a> + Default>(object: &'a Object) -> T {
    serde_json::from_slice(object.json()).unwrap_or_default()
}

/// The `apiVersion` and `kind` of the object that a key names; `None` for custom ones.
pub(crate) fn built_in_type(key: &Key) -> Option<(String, &'static str)> {
    Kinds::built_in().by_group_resource(&key.resource).map(|kind| (kind.api_version(), kind.kind()))
}

/// The `apiVersion` and `kind` that a custom object has in itself.
pub(crate) fn custom_type(object: &Object) -> (String, String) {
    let tree = object.tree();
    (meta::api_version(&tree).to_owned(), meta::kind(&tree).to_owned())
}

/// An owner reference that makes `owner` the managing controller.
pub(crate) fn controller_ref(owner: &Object) -> Tree {
    let built_in = built_in_type(&owner.key).map(|(api_version, kind)| (api_version, kind.to_owned()));
    let (api_version, kind) = built_in.unwrap_or_else(|| custom_type(owner));
    serde_json::json!({
        "apiVersion": api_version, "kind": kind, "name": &*owner.key.name, "uid": owner.index.uid,
        "controller": true, "blockOwnerDeletion": true,
    })
}
