//! The table of the kinds that a diagnosis reads.

use crate::fleet::LEASE_NAMESPACE;
use Form::{Both, Names, Tree, Viewed};
use Scope::{Cluster, Namespaced, Shared};

pub struct Kind {
    pub name: &'static str,
    pub group: &'static str,
    /// The first one that is served is read.
    pub versions: &'static [&'static str],
    pub plural: &'static str,
    /// Further query parameters, each after a `&`.
    pub query: &'static str,
    scope: Scope,
    pub(crate) form: Form,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Namespaced,
    /// Cluster-scoped, and read also for a single namespace if the user may.
    Shared,
    /// Read only for the whole cluster.
    Cluster,
}

/// How the objects are kept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Tree,
    /// As trees with only the metadata.
    Names,
    /// In the controllers' cache.
    Viewed,
    /// As trees and in the cache.
    Both,
}

pub(crate) const WORKLOADS: [&str; 7] =
    ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"];
pub(crate) const ROUTES: [&str; 5] = ["HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute"];
pub(crate) const GATEWAY: &str = "gateway.networking.k8s.io";
const NETWORKING: &str = "networking.k8s.io";
const RBAC: &str = "rbac.authorization.k8s.io";
const ADMISSION: &str = "admissionregistration.k8s.io";

pub static KINDS: &[Kind] = &[
    kind("Pod", "", "pods", Namespaced, Viewed),
    Kind { query: "&fieldSelector=type%3DWarning", ..kind("Event", "", "events", Namespaced, Tree) },
    kind("Deployment", "apps", "deployments", Namespaced, Tree),
    kind("StatefulSet", "apps", "statefulsets", Namespaced, Tree),
    kind("DaemonSet", "apps", "daemonsets", Namespaced, Tree),
    kind("ReplicaSet", "apps", "replicasets", Namespaced, Tree),
    kind("ReplicationController", "", "replicationcontrollers", Namespaced, Tree),
    kind("Job", "batch", "jobs", Namespaced, Tree),
    kind("CronJob", "batch", "cronjobs", Namespaced, Tree),
    Kind { versions: &["v1alpha1"], ..kind("SpinApp", "core.spinkube.dev", "spinapps", Namespaced, Tree) },
    Kind {
        versions: &["v2"],
        ..kind("HorizontalPodAutoscaler", "autoscaling", "horizontalpodautoscalers", Namespaced, Tree)
    },
    kind("PodDisruptionBudget", "policy", "poddisruptionbudgets", Namespaced, Tree),
    kind("ResourceQuota", "", "resourcequotas", Namespaced, Tree),
    kind("ConfigMap", "", "configmaps", Namespaced, Names),
    kind("Secret", "", "secrets", Namespaced, Names),
    kind("Service", "", "services", Namespaced, Both),
    Kind {
        // The slices of Services with a selector follow from the Pods.
        query: "&labelSelector=endpointslice.kubernetes.io%2Fmanaged-by%21%3Dendpointslice-controller.k8s.io",
        ..kind("EndpointSlice", "discovery.k8s.io", "endpointslices", Namespaced, Tree)
    },
    kind("NetworkPolicy", NETWORKING, "networkpolicies", Namespaced, Tree),
    kind("Ingress", NETWORKING, "ingresses", Namespaced, Both),
    kind("IngressClass", NETWORKING, "ingressclasses", Shared, Both),
    kind("GatewayClass", GATEWAY, "gatewayclasses", Shared, Both),
    gateway("Gateway", "gateways"),
    gateway("ListenerSet", "listenersets"),
    gateway("HTTPRoute", "httproutes"),
    gateway("GRPCRoute", "grpcroutes"),
    gateway("TLSRoute", "tlsroutes"),
    gateway("TCPRoute", "tcproutes"),
    gateway("UDPRoute", "udproutes"),
    gateway("BackendTLSPolicy", "backendtlspolicies"),
    kind("PersistentVolumeClaim", "", "persistentvolumeclaims", Namespaced, Tree),
    kind("VolumeSnapshot", "snapshot.storage.k8s.io", "volumesnapshots", Namespaced, Tree),
    kind("StorageClass", "storage.k8s.io", "storageclasses", Shared, Tree),
    kind("PersistentVolume", "", "persistentvolumes", Shared, Tree),
    kind("Node", "", "nodes", Shared, Both),
    dhow("AgentUpdate", "agentupdates"),
    dhow("Site", "sites"),
    kind("Namespace", "", "namespaces", Shared, Both),
    kind("PriorityClass", "scheduling.k8s.io", "priorityclasses", Shared, Names),
    kind("RuntimeClass", "node.k8s.io", "runtimeclasses", Shared, Names),
    kind("Role", RBAC, "roles", Cluster, Names),
    kind("ClusterRole", RBAC, "clusterroles", Cluster, Names),
    kind("RoleBinding", RBAC, "rolebindings", Cluster, Tree),
    kind("ClusterRoleBinding", RBAC, "clusterrolebindings", Cluster, Tree),
    kind("ValidatingWebhookConfiguration", ADMISSION, "validatingwebhookconfigurations", Cluster, Tree),
    kind("MutatingWebhookConfiguration", ADMISSION, "mutatingwebhookconfigurations", Cluster, Tree),
    Kind {
        query: "&fieldSelector=spec.signerName%3Ddhow.dev%2Fdevice",
        ..kind("CertificateSigningRequest", "certificates.k8s.io", "certificatesigningrequests", Cluster, Tree)
    },
    kind("APIService", "apiregistration.k8s.io", "apiservices", Cluster, Tree),
];

/// The kinds of a fleet's view, each with its namespace if that is fixed.
pub static FLEET_KINDS: &[(Kind, Option<&str>)] = &[
    (kind("DaemonSet", "apps", "daemonsets", Namespaced, Tree), None),
    (dhow("AgentUpdate", "agentupdates"), None),
    (dhow("Site", "sites"), None),
    (kind("Node", "", "nodes", Shared, Tree), None),
    (kind("Lease", "coordination.k8s.io", "leases", Namespaced, Tree), Some(LEASE_NAMESPACE)),
    (Kind { query: "&labelSelector=controller-revision-hash", ..kind("Pod", "", "pods", Namespaced, Viewed) }, None),
];

const fn dhow(name: &'static str, plural: &'static str) -> Kind {
    Kind { versions: &["v1alpha1"], ..kind(name, "dhow.dev", plural, Shared, Tree) }
}

const fn kind(name: &'static str, group: &'static str, plural: &'static str, scope: Scope, form: Form) -> Kind {
    Kind { name, group, versions: &["v1"], plural, query: "", scope, form }
}

/// Users can install the definitions of an older release of the Gateway API.
const fn gateway(name: &'static str, plural: &'static str) -> Kind {
    Kind { versions: &["v1", "v1beta1", "v1alpha3", "v1alpha2"], ..kind(name, GATEWAY, plural, Namespaced, Both) }
}

impl Kind {
    pub fn is_namespaced(&self) -> bool {
        self.scope == Namespaced
    }

    pub fn is_read_for(&self, namespace: Option<&str>) -> bool {
        namespace.is_none() || self.scope != Cluster
    }

    pub fn needs_only_names(&self) -> bool {
        self.form == Names
    }

    /// Whether a report is incomplete without this kind, even if no other object refers to it.
    pub(crate) fn is_required_for(&self, namespace: Option<&str>) -> bool {
        namespace.is_none() || (self.is_namespaced() && self.form != Names)
    }
}
