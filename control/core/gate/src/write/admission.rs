//! Built-in admission: the steps of a write that need more than the object itself.
//!
//! Each [`Plugin`] is a row of [`ADMISSION`], with its functions in the file for its subject. There are four phases:
//! `default` fills in the draft, which is then validated by the rules of its kind; `admit` rejects or warns; `claim`
//! allocates unique values in the object's transaction; `release` frees them.

pub(super) mod approval;
mod classes;
mod defaults;
mod hardening;
mod limits;
pub(super) mod network;
pub(super) mod node;
pub(super) mod node_key;
pub(super) mod pod_certificates;
pub(super) mod pods;
mod policy;
mod quota;
mod reporter;
pub(super) mod revisions;
pub(super) mod volumes;
pub(super) mod waves;

use super::{Context, Part};
use crate::access::certificates::{POD_REQUESTS, TRUST_BUNDLES};
use crate::access::rbac;
use crate::policies::{BINDINGS, POLICIES};
use crate::webhook::CONFIGURATIONS;
use dhow_api::Tree;
use dhow_api::kinds::{self, DEFINITIONS, Kind};
use dhow_api::status::ApiError;
use dhow_state::Op;
use dhow_types::Rng;
use network::{external_ips, ingress_class, passwords, pod_ranges, ports, ranges, routes, service};
use pods::{images, pod, pod_security};
use volumes::{last_copy, placement, replication, storage};

/// A write as the plugins see it.
pub(crate) struct Attributes<'a> {
    pub(super) ctx: &'a Context<'a>,
    /// The kind that is stored.
    pub(super) kind: &'a Kind,
    /// The object before, unless it is new.
    pub(super) old: Option<&'a Tree>,
    /// What of the object the write may change.
    pub(super) part: Part,
}

impl Attributes<'_> {
    /// Whether the object is new.
    pub(super) fn is_create(&self) -> bool {
        self.old.is_none()
    }
}

/// One row: what applies to the objects of some resources.
pub(super) struct Plugin {
    /// The resources that it looks at; all of them if empty.
    resources: &'static [&'static str],
    /// Fills in what depends on other objects, or refuses the write.
    default: fn(&Attributes<'_>, &mut Tree, &mut Rng) -> Result<(), ApiError>,
    /// Refuses the write, or gives sentences for `Warning` headers.
    admit: fn(&Attributes<'_>, &Tree) -> Result<Vec<String>, ApiError>,
    /// Chooses what no two objects may have, and takes it by further operations of the transaction.
    claim: fn(&Attributes<'_>, &mut Tree, &mut Rng) -> Result<Vec<Op>, ApiError>,
    /// Gives it back when the object goes.
    release: fn(&Context<'_>, &Kind, last: &Tree) -> Vec<Op>,
}

/// All rows, in the order in which they apply.
const ADMISSION: &[Plugin] = &[
    Plugin { resources: &["pods"], default: pod::resolve_service_account, admit: pod_security::admit_pod, ..NOTHING },
    Plugin { resources: &["pods"], default: classes::set_priority, ..NOTHING },
    Plugin { resources: &["pods"], default: classes::set_runtime, ..NOTHING },
    Plugin { resources: &["pods"], default: limits::fill, admit: limits::admit_pod, ..NOTHING },
    Plugin { resources: &["pods"], default: defaults::limit_memory, ..NOTHING },
    Plugin { resources: &["pods"], default: revisions::keep_pins, admit: images::admit, ..NOTHING },
    Plugin { resources: &dhow_api::references::RESOURCES, admit: revisions::admit_change, ..NOTHING },
    Plugin { resources: &["pods"], admit: pods::size::admit, ..NOTHING },
    Plugin { resources: &["pods"], admit: limits::admit_resize, ..NOTHING },
    Plugin { resources: &["persistentvolumeclaims"], admit: limits::admit_claim, ..NOTHING },
    Plugin { resources: WORKLOADS, admit: pod_security::admit_workload, ..NOTHING },
    Plugin { resources: &["namespaces"], admit: pod_security::admit_namespace, ..NOTHING },
    Plugin { resources: &["namespaces"], default: defaults::label_namespace, admit: defaults::preview, ..NOTHING },
    Plugin { resources: &["namespaces"], default: hardening::label_namespace, ..NOTHING },
    Plugin { resources: &["pods"], release: hardening::release_pod, ..NOTHING },
    Plugin { resources: waves::RESOURCES, default: waves::withdraw_approval, admit: waves::admit, ..NOTHING },
    Plugin { resources: ROLES, admit: grant, ..NOTHING },
    Plugin { resources: &[DEFINITIONS], admit: refuse_reserved_resource, ..NOTHING },
    Plugin {
        resources: &[crate::access::certificates::REQUESTS],
        default: approval::set_requester,
        admit: approval::admit,
        ..NOTHING
    },
    Plugin { resources: &[POD_REQUESTS], admit: pod_certificates::admit_request, ..NOTHING },
    Plugin { resources: &[TRUST_BUNDLES], admit: pod_certificates::admit_bundle, ..NOTHING },
    Plugin { resources: &["priorityclasses.scheduling.k8s.io"], admit: classes::admit_priority_class, ..NOTHING },
    Plugin { resources: &["nodes"], default: node::timestamp_taints, claim: pod_ranges::claim, ..NOTHING },
    Plugin { resources: &["nodes"], claim: node::restrict_ingress, ..NOTHING },
    Plugin { resources: &["nodes"], admit: last_copy::admit_cordon, ..NOTHING },
    Plugin {
        resources: &["persistentvolumeclaims"],
        default: storage::default_class,
        admit: storage::check_growth,
        ..NOTHING
    },
    Plugin { resources: &["persistentvolumeclaims"], admit: replication::admit_claim, ..NOTHING },
    Plugin { resources: &["storageclasses.storage.k8s.io"], admit: replication::admit_class, ..NOTHING },
    Plugin { resources: &["storageclasses.storage.k8s.io"], admit: placement::admit_class, ..NOTHING },
    Plugin { resources: &[replication::VOLUMES], admit: replication::admit_volume, ..NOTHING },
    Plugin { resources: &[replication::VOLUMES], admit: storage::keep_protection, ..NOTHING },
    Plugin { resources: &["ingresses.networking.k8s.io"], default: classes::set_ingress_class, ..NOTHING },
    Plugin {
        resources: &["ingressclasses.networking.k8s.io"],
        default: ingress_class::record_guards,
        admit: ingress_class::admit,
        ..NOTHING
    },
    Plugin { resources: &[ports::RESOURCES[2]], default: ports::attach, ..NOTHING },
    Plugin {
        resources: routes::RESOURCES,
        default: routes::date_hosts,
        admit: routes::admit,
        claim: routes::claim,
        ..NOTHING
    },
    Plugin { resources: &["ingresses.networking.k8s.io"], admit: passwords::admit_ingress, ..NOTHING },
    Plugin { resources: &["events"], admit: reporter::admit, ..NOTHING },
    Plugin { resources: &["secrets"], admit: passwords::admit_secret, ..NOTHING },
    Plugin { resources: &[DEFINITIONS], claim: accept_names, ..NOTHING },
    Plugin { resources: &[super::SERVICE_CIDRS], admit: ranges::admit, ..NOTHING },
    Plugin { resources: &["services"], admit: external_ips::admit, ..NOTHING },
    Plugin { resources: &["services"], admit: service::annotation_warnings, release: service::release, ..NOTHING },
    Plugin { resources: ports::RESOURCES, admit: ports::admit, claim: ports::claim, ..NOTHING },
    Plugin { resources: &["namespaces"], admit: ports::admit_namespace, ..NOTHING },
    Plugin { resources: &[POLICIES[0]], admit: policy::admit_policy, ..NOTHING },
    Plugin { resources: &[POLICIES[1]], admit: policy::admit_policy, claim: policy::check_types, ..NOTHING },
    Plugin { resources: &BINDINGS, admit: policy::admit_binding, ..NOTHING },
    Plugin { resources: &CONFIGURATIONS, admit: policy::admit_webhooks, ..NOTHING },
    // Last, for it counts what the others have filled in.
    Plugin { claim: quota::charge, ..NOTHING },
];

/// What makes pods of a template.
const WORKLOADS: &[&str] = &[
    "cronjobs.batch",
    "daemonsets.apps",
    "deployments.apps",
    "jobs.batch",
    "podtemplates",
    "replicasets.apps",
    "replicationcontrollers",
    "statefulsets.apps",
];

/// What gives leave to do something.
const ROLES: &[&str] = &[
    "clusterrolebindings.rbac.authorization.k8s.io",
    "clusterroles.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "roles.rbac.authorization.k8s.io",
];

/// The resources of the control nodes' own records, which include the CA's key.
const RESERVED_RESOURCES: [&str; 8] = [
    crate::access::log_sources::LOG_SOURCES,
    crate::authorize::MEMBERS,
    crate::keys::NODE_KEYS,
    crate::keys::REVOKED_KEYS,
    super::claims::CLAIMS,
    "certificates.dhow.dev",
    "clusters.dhow.dev",
    dhow_api::images::RECORDS,
];

/// A definition with such a name would serve those records as its objects, and delete them when it is deleted.
fn refuse_reserved_resource(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let name = dhow_api::meta::name(tree);
    if attributes.is_create() && RESERVED_RESOURCES.contains(&name) {
        let why = "the name is reserved for the cluster's own records: choose another group";
        return Err(ApiError::refused(DEFINITIONS, name, why));
    }
    Ok(Vec::new())
}

/// Refuses to give away what the user does not have.
fn grant(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Attributes { ctx, kind, old, .. } = attributes;
    let check = |user| rbac::check_grant(user, &kind.resource(), tree, *old, ctx.view);
    ctx.user.map_or(Ok(()), check).map(|()| Vec::new())
}

/// Lets a definition have its names, so that its kind is served as soon as it is written.
fn accept_names(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let Context { view, now, .. } = *attributes.ctx;
    kinds::accept_names(tree, &view.kinds(), now);
    Ok(Vec::new())
}

/// A plugin that does nothing; rows overwrite what differs.
const NOTHING: Plugin = Plugin {
    resources: &[],
    default: |_, _, _| Ok(()),
    admit: |_, _| Ok(Vec::new()),
    claim: |_, _, _| Ok(Vec::new()),
    release: |_, _, _| Vec::new(),
};

fn plugins(kind: &Kind) -> impl Iterator<Item = &'static Plugin> {
    let resource = kind.resource();
    ADMISSION.iter().filter(move |plugin| plugin.resources.is_empty() || plugin.resources.contains(&resource.as_str()))
}

/// Fills a draft.
pub(super) fn default(attributes: &Attributes<'_>, tree: &mut Tree, rng: &mut Rng) -> Result<(), ApiError> {
    plugins(attributes.kind).try_for_each(|plugin| (plugin.default)(attributes, tree, rng))
}

/// Refuses an object that has passed the rules of its kind, or gives the warnings about it.
pub(super) fn admit(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    for plugin in plugins(attributes.kind) {
        warnings.extend((plugin.admit)(attributes, tree)?);
    }
    Ok(warnings)
}

/// Takes what the object needs for itself alone.
pub(super) fn claim(attributes: &Attributes<'_>, tree: &mut Tree, rng: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let mut ops = Vec::new();
    node_key::pin(attributes, tree);
    for plugin in plugins(attributes.kind) {
        ops.extend((plugin.claim)(attributes, tree, rng)?);
    }
    Ok(ops)
}

/// Gives back what an object had for itself alone.
pub(super) fn release(ctx: &Context<'_>, kind: &Kind, last: &Tree) -> Vec<Op> {
    plugins(kind).flat_map(|plugin| (plugin.release)(ctx, kind, last)).collect()
}
