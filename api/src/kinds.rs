//! The kinds of objects. Each kind's specific behavior is in its own file, as [`Rules`]; all other code iterates over
//! [`Kinds`] and special-cases none.
//!
//! To add a kind, write its file, declare the module below, and add it to [`BUILT_IN`].

use dhow_types::Time;

use crate::Tree;
use crate::field::Faults;
use crate::{meta, validate};

mod clustertrustbundle;
mod column;
pub mod common;
mod conversions;
mod custom;
mod deviceclass;
mod devicetaintrule;
mod kind;
mod resourceclaim;
mod resourceclaimtemplate;
mod resourceslice;
mod set;
mod subresource;

mod admissionpolicy;
mod admissionpolicybinding;
mod apiservice;
mod certificatesigningrequest;
mod componentstatus;
mod configmap;
mod controllerrevision;
mod cronjob;
mod csidriver;
mod csinode;
mod csistoragecapacity;
mod customresourcedefinition;
mod daemonset;
mod deployment;
mod endpoints;
mod endpointslice;
mod event;
mod flowschema;
mod horizontalpodautoscaler;
mod ingress;
mod ingressclass;
mod ipaddress;
mod job;
mod lease;
mod limitrange;
mod namespace;
mod networkpolicy;
mod node;
mod persistentvolume;
mod persistentvolumeclaim;
mod pod;
mod podcertificaterequest;
mod poddisruptionbudget;
mod podtemplate;
mod priorityclass;
mod prioritylevelconfiguration;
mod rbac;
mod replicaset;
mod replicationcontroller;
mod resourcequota;
mod runtimeclass;
mod secret;
mod service;
mod serviceaccount;
mod servicecidr;
mod statefulset;
mod storageclass;
mod storageversionmigration;
mod volumeattachment;
mod volumeattributesclass;
mod volumes;
mod webhookclient;
mod webhookconfiguration;
mod workload;

pub use column::Column;
pub use common::BYTES_MAX as CONFIG_MAP_BYTES_MAX;
pub use conversions::Conversions;
pub(crate) use custom::priority as version_priority;
pub use custom::{Custom, DEFINITIONS, Definition, Names, Scale};
pub use customresourcedefinition::{CLEANUP as DEFINITION_CLEANUP, accept_names, set_terminating};
pub use kind::Kind;
pub use set::Kinds;
pub use subresource::Subresource;

pub use admissionpolicy::RESERVED as CEL_RESERVED;
pub use apiservice::API_SERVICE;
pub use certificatesigningrequest::CLUSTER_SIGNERS;
pub use componentstatus::COMPONENT_STATUS;
pub use configmap::CONFIG_MAP;
pub use endpointslice::ENDPOINT_SLICE;
pub use event::EVENT;
pub use horizontalpodautoscaler::{HTTP_ERRORS, HTTP_METRICS};
pub use node::NODE;
pub use pod::{
    POD, annotations as pod_annotations, api_access, per_device, requests as pod_requests, serving as http_serving,
};
pub use podcertificaterequest::POD_CERTIFICATE_SECONDS_MIN;
pub use priorityclass::SYSTEM_CLASSES as SYSTEM_PRIORITY_CLASSES;
pub use priorityclass::system_classes as system_priority_classes;
pub use secret::SECRET;
pub use service::{needs_health_port, needs_node_ports};
pub use storageclass::is_default as is_default_class;
pub use workload::VERTICAL_SCALING;

/// The kinds of this folder in discovery's order: the core group, then the others. Of a group's versions the preferred one
/// comes first.
static BUILT_IN: &[&Kind] = &[
    &componentstatus::COMPONENT_STATUS,
    &configmap::CONFIG_MAP,
    &endpoints::ENDPOINTS,
    &event::EVENT,
    &limitrange::LIMIT_RANGE,
    &namespace::NAMESPACE,
    &node::NODE,
    &persistentvolumeclaim::PERSISTENT_VOLUME_CLAIM,
    &persistentvolume::PERSISTENT_VOLUME,
    &pod::POD,
    &podtemplate::POD_TEMPLATE,
    &replicationcontroller::REPLICATION_CONTROLLER,
    &resourcequota::RESOURCE_QUOTA,
    &secret::SECRET,
    &serviceaccount::SERVICE_ACCOUNT,
    &service::SERVICE,
    &admissionpolicy::MUTATING_ADMISSION_POLICY,
    &admissionpolicybinding::MUTATING_ADMISSION_POLICY_BINDING,
    &webhookconfiguration::MUTATING_WEBHOOK_CONFIGURATION,
    &admissionpolicy::VALIDATING_ADMISSION_POLICY,
    &admissionpolicybinding::VALIDATING_ADMISSION_POLICY_BINDING,
    &webhookconfiguration::VALIDATING_WEBHOOK_CONFIGURATION,
    &apiservice::API_SERVICE,
    &controllerrevision::CONTROLLER_REVISION,
    &daemonset::DAEMON_SET,
    &deployment::DEPLOYMENT,
    &replicaset::REPLICA_SET,
    &statefulset::STATEFUL_SET,
    &horizontalpodautoscaler::HORIZONTAL_POD_AUTOSCALER,
    &horizontalpodautoscaler::HORIZONTAL_POD_AUTOSCALER_V1,
    &cronjob::CRON_JOB,
    &job::JOB,
    &certificatesigningrequest::CERTIFICATE_SIGNING_REQUEST,
    &clustertrustbundle::CLUSTER_TRUST_BUNDLE,
    &podcertificaterequest::POD_CERTIFICATE_REQUEST,
    &lease::LEASE,
    &endpointslice::ENDPOINT_SLICE,
    &event::EVENT_V1,
    &flowschema::FLOW_SCHEMA,
    &prioritylevelconfiguration::PRIORITY_LEVEL_CONFIGURATION,
    &ingress::INGRESS,
    &ingressclass::INGRESS_CLASS,
    &ipaddress::IP_ADDRESS,
    &networkpolicy::NETWORK_POLICY,
    &servicecidr::SERVICE_CIDR,
    &runtimeclass::RUNTIME_CLASS,
    &poddisruptionbudget::POD_DISRUPTION_BUDGET,
    &rbac::CLUSTER_ROLE,
    &rbac::CLUSTER_ROLE_BINDING,
    &rbac::ROLE,
    &rbac::ROLE_BINDING,
    &deviceclass::DEVICE_CLASS,
    &devicetaintrule::DEVICE_TAINT_RULE,
    &resourceclaim::RESOURCE_CLAIM,
    &resourceclaimtemplate::RESOURCE_CLAIM_TEMPLATE,
    &resourceslice::RESOURCE_SLICE,
    &priorityclass::PRIORITY_CLASS,
    &csidriver::CSI_DRIVER,
    &csinode::CSI_NODE,
    &csistoragecapacity::CSI_STORAGE_CAPACITY,
    &storageclass::STORAGE_CLASS,
    &volumeattachment::VOLUME_ATTACHMENT,
    &volumeattributesclass::VOLUME_ATTRIBUTES_CLASS,
    &storageversionmigration::STORAGE_VERSION_MIGRATION,
    &customresourcedefinition::CUSTOM_RESOURCE_DEFINITION,
];

/// What can be done with most resources.
pub const ALL_VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// Everything that is particular to one kind of object.
pub struct Rules {
    /// The API group; empty for the core group.
    group: &'static str,
    /// The API version within the group.
    version: &'static str,
    /// `Deployment`
    kind: &'static str,
    /// `deployments`
    plural: &'static str,
    /// `deploy`
    short_names: &'static [&'static str],
    /// `all`
    categories: &'static [&'static str],
    /// Whether objects live in a namespace.
    namespaced: bool,
    /// The type's name in the schema table.
    schema: &'static str,
    /// What can be done with the resource, in discovery's order.
    verbs: &'static [&'static str],
    /// What hangs below an object.
    subresources: &'static [Subresource],
    /// Whether the server keeps `metadata.generation` for this kind.
    has_generation: bool,
    /// Whether an update without a `resourceVersion` is taken as it is.
    allow_unconditional_update: bool,
    /// Whether a PUT to a name that is not there creates the object.
    allow_create_on_update: bool,
    /// The sentence that warns everyone who still uses the kind, if there is a better one.
    deprecation: Option<&'static str>,
    /// How long an object is kept after it was written last; nothing if it stays.
    kept_ms: Option<u64>,
    /// Whether an update says only that its holder is still there. It may wait for some seconds to share another write's
    /// way to the disk.
    is_heartbeat: fn(new: &Tree, old: &Tree) -> bool,
    /// Whether a deletion answers with the object; the others answer with a `Status`, as upstream does.
    returns_deleted: bool,
    /// Whether a deletion that says nothing about dependents leaves them alone.
    orphans: bool,
    /// How many seconds the object has to end if a deletion names no time; nothing if it goes at once in any case.
    grace_s: fn(&Tree) -> Option<i64>,
    /// Shows in the object that its deletion has begun, beside `metadata.deletionTimestamp`.
    mark_deleting: fn(&mut Tree),
    /// Whether something beside `metadata.finalizers` keeps a deleted object.
    is_held: fn(&Tree) -> bool,
    /// Why an object of this name may never be deleted, if so: the cluster cannot do without it.
    keeps: fn(&str) -> Option<&'static str>,
    /// What is wrong with a name, in words; nothing if it is right.
    name_faults: fn(&str) -> Vec<String>,
    /// Fills what upstream fills when it is left out.
    default: fn(&mut Tree),
    /// Puts a new object in order: drops its status, sets its first generation.
    prepare_create: fn(&mut Tree),
    /// Puts an update in order: keeps the old status, bumps the generation if the wish has changed.
    prepare_update: fn(new: &mut Tree, old: &Tree),
    /// Puts a status update in order: keeps everything but the status.
    prepare_status: fn(new: &mut Tree, old: &Tree),
    /// What changes by `/ephemeralcontainers`.
    ephemeral: PartRules,
    /// What changes by `/resize`.
    resize: PartRules,
    /// What changes by `/approval`.
    approval: PartRules,
    /// Finds the faults that only a new object can have.
    validate_create: fn(&Tree, &mut Faults),
    /// Finds all faults below `spec` and its like; metadata is checked by [`Kind::check_create`].
    validate: fn(&Tree, &mut Faults),
    /// Finds the faults of the annotations that mean something to the kind, which a write of the status may change too.
    validate_annotations: fn(&Tree, &mut Faults),
    /// What to tell whoever writes the object, though it is taken as it is.
    warnings: fn(&Tree) -> Vec<String>,
    /// Finds the faults that only an update can have (immutable fields).
    validate_update: fn(new: &Tree, old: &Tree, &mut Faults),
    /// Finds the faults of a new status.
    validate_status: fn(new: &Tree, old: &Tree, &mut Faults),
    /// The columns of `kubectl get`.
    columns: &'static [Column<'static>],
    /// The cells of one object, one a column.
    cells: fn(&Tree, now: Time) -> Vec<Tree>,
    /// The field labels that a selector may use beside `metadata.name` and `metadata.namespace`.
    field_labels: &'static [&'static str],
    /// The values of those fields.
    fields: fn(&Tree) -> Vec<(&'static str, String)>,
    /// What makes another kind's objects out of this kind's, if they are stored as those.
    form: Option<Form>,
}

/// Objects of one kind that are stored as those of another: a second version, or a second group with other field names.
struct Form {
    /// The kind that is stored. Its rules apply to the objects.
    of: &'static Kind,
    /// Renames the fields for the store; `apiVersion` and `kind` are changed by the caller.
    to_stored: fn(&mut Tree),
    /// Renames them back.
    from_stored: fn(&mut Tree),
    /// Selectable fields: the label here, and the label of the stored kind.
    field_labels: &'static [(&'static str, &'static str)],
    /// Finds the faults that only objects of this form can have; both trees are in the stored form, and a new object has no
    /// old one.
    validate: fn(new: &Tree, old: Option<&Tree>, &mut Faults),
}

/// The rules of a sub-resource by which one part of an object changes.
pub struct PartRules {
    /// Puts an update in order: keeps everything but that part.
    pub prepare: fn(new: &mut Tree, old: &Tree),
    /// Finds the faults that only such an update can have.
    pub validate: fn(new: &Tree, old: &Tree, &mut Faults),
}

const NAME_AND_AGE: &[Column<'static>] = &[Column::name(), Column::age()];

/// Builds a kind that has nothing particular; kinds overwrite what differs.
const fn plain() -> Rules {
    Rules {
        group: "",
        version: "v1",
        kind: "",
        plural: "",
        short_names: &[],
        categories: &[],
        namespaced: true,
        schema: "",
        verbs: ALL_VERBS,
        subresources: &[],
        has_generation: false,
        allow_unconditional_update: true,
        allow_create_on_update: false,
        deprecation: None,
        kept_ms: None,
        is_heartbeat: |_, _| false,
        returns_deleted: false,
        orphans: false,
        grace_s: |_| None,
        mark_deleting: |_| {},
        is_held: |_| false,
        keeps: |_| None,
        name_faults: validate::dns1123_subdomain,
        default: |_| {},
        prepare_create: |_| {},
        prepare_update: |_, _| {},
        prepare_status: common::status_only,
        ephemeral: PartRules { prepare: |_, _| {}, validate: |_, _, _| {} },
        resize: PartRules { prepare: |_, _| {}, validate: |_, _, _| {} },
        approval: PartRules { prepare: |_, _| {}, validate: |_, _, _| {} },
        validate_create: |_, _| {},
        validate: |_, _| {},
        validate_annotations: |_, _| {},
        warnings: |_| Vec::new(),
        validate_update: |_, _, _| {},
        validate_status: |_, _, _| {},
        columns: NAME_AND_AGE,
        cells: |tree, now| vec![meta::name(tree).into(), crate::table::age(tree, now)],
        field_labels: &[],
        fields: |_| Vec::new(),
        form: None,
    }
}

#[cfg(test)]
mod tests;
