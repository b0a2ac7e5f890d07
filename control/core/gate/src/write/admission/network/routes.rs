//! Admission of Ingresses, Gateways and routes: warnings about guards that cannot be enforced, the owners of hosts, and
//! the budgets of namespaces.
//!
//! Nodes apply the same rules when they build their tables, which covers concurrent writes and objects of earlier
//! releases. Agents of earlier releases do not, and depend on this check.

use crate::write::admission::Attributes;
use crate::write::{View, claims};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_routes::gateway::ATTACHED_SINCE;
use dhow_routes::{Cost, Host, HostSet, Ingress, Kind, ObjectName, Objects, Problem, REPORTED_MAX, Summary};
use dhow_state::{Key, Op};
use dhow_types::{Rng, Time};
use std::collections::BTreeSet;

/// The resources that name hosts.
pub(crate) const RESOURCES: &[&str] = &[
    "ingresses.networking.k8s.io",
    "gateways.gateway.networking.k8s.io",
    "listenersets.gateway.networking.k8s.io",
    "httproutes.gateway.networking.k8s.io",
    "grpcroutes.gateway.networking.k8s.io",
    "tlsroutes.gateway.networking.k8s.io",
    "tcproutes.gateway.networking.k8s.io",
    "udproutes.gateway.networking.k8s.io",
];

/// Records since when the object has named each host that another namespace named first.
pub(crate) fn date_hosts(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<(), ApiError> {
    let Some(kind) = kind_of(attributes) else { return Ok(()) };
    let related = related(attributes.ctx.view, kind, &Summary::read(kind, tree).hosts, tree);
    related.date_hosts(kind, tree, attributes.old, attributes.ctx.now);
    Ok(())
}

/// Orders a write that adds hosts behind all concurrent ones. Objects with listeners take their turn with their ports.
pub(crate) fn claim(attributes: &Attributes<'_>, tree: &mut Tree, _: &mut Rng) -> Result<Vec<Op>, ApiError> {
    let turn = claims::take_turn(attributes.ctx);
    let has_listeners = matches!(kind_of(attributes), Some(Kind::Gateway | Kind::ListenerSet));
    Ok(Vec::from_iter((!has_listeners && date_added_hosts(attributes, tree)).then_some(turn)))
}

/// Returns whether a write adds hosts, and dates them again: others may have claimed them since the draft was made.
pub(super) fn date_added_hosts(attributes: &Attributes<'_>, tree: &mut Tree) -> bool {
    let Some(kind) = kind_of(attributes) else { return false };
    let summary = Summary::read(kind, tree);
    let adds = summary.adds_hosts(&attributes.old.map(|old| Summary::read(kind, old)).unwrap_or_default());
    if adds {
        related(attributes.ctx.view, kind, &summary.hosts, tree).date_hosts(
            kind,
            tree,
            attributes.old,
            attributes.ctx.now,
        );
    }
    adds
}

/// The date of the latest claim that may compete with the hosts of a ListenerSet.
pub(super) fn latest_host(view: &dyn View, set: &Tree) -> Option<Time> {
    related(view, Kind::ListenerSet, &Summary::read(Kind::ListenerSet, set).hosts, set).latest_host()
}

/// Refuses the faults that a write introduces. Those that the object had before are warnings, so that it stays updatable.
pub(crate) fn admit(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Some(kind) = kind_of(attributes) else { return Ok(Vec::new()) };
    let view = attributes.ctx.view;
    let summary = Summary::read(kind, tree);
    let refuse = |problem: &Problem| ApiError::refused(&kind.stored(), meta::name(tree), &problem.message);
    let mut related = related(view, kind, &summary.hosts, tree);
    let problems = related.review(kind, tree);
    if problems.iter().any(|problem| problem.is_refusal) {
        let before = attributes.old.map(|old| related.review(kind, &attached_like(old, tree))).unwrap_or_default();
        let before: BTreeSet<&str> = before.iter().map(|problem| problem.message.as_str()).collect();
        if let Some(new) = problems.iter().find(|problem| problem.is_refusal && !before.contains(&*problem.message)) {
            return Err(refuse(new));
        }
    }
    if attributes.old.is_none_or(|old| summary.cost.exceeds(Summary::read(kind, old).cost)) {
        (cost_of_others(view, kind, tree) + summary.cost).check().map_err(|problem| refuse(&problem))?;
    }
    Ok(problems.into_iter().take(REPORTED_MAX).map(|problem| problem.message).collect())
}

/// Gives the old form of a ListenerSet the attachment of the new one, which is not its author's doing.
fn attached_like(old: &Tree, new: &Tree) -> Tree {
    let mut old = old.clone();
    if let Some(since) = meta::annotation(new, ATTACHED_SINCE) {
        meta::set_annotation(&mut old, ATTACHED_SINCE, since);
    }
    old
}

/// Keeps the annotations that admission depends on. An Ingress's status can be written together with its metadata, and
/// without admission. Gateways and routes are custom resources, whose status writes ignore the metadata.
pub(crate) fn keep_annotations(attributes: &Attributes<'_>, tree: &mut Tree) {
    let Some(old) = attributes.old.filter(|_| attributes.kind.resource() == RESOURCES[0]) else { return };
    if let Some(annotations) = meta::at_mut(tree, "metadata.annotations").and_then(Tree::as_object_mut) {
        annotations.retain(|key, _| !Ingress::is_admitted_annotation(key) || meta::annotation(old, key).is_some());
    }
    for (key, value) in meta::annotations(old).filter(|(key, _)| Ingress::is_admitted_annotation(key)) {
        meta::set_annotation(tree, key, value);
    }
}

pub(super) fn kind_of(attributes: &Attributes<'_>) -> Option<Kind> {
    let resource = attributes.kind.resource();
    Kind::ALL.into_iter().find(|kind| kind.stored() == resource)
}

/// The stored objects that decide who may use some hosts.
fn related(view: &dyn View, written: Kind, hosts: &HostSet, tree: &Tree) -> Objects {
    let mut objects = Objects::default();
    let mut namespaces = BTreeSet::from([meta::namespace(tree).into()]);
    // A route or listener without a host takes the hosts of what it is attached to.
    let needs_all = written != Kind::Ingress && hosts.iter().any(|host| *host == Host::Any);
    let mut index = view.hosts();
    let stored = |kind: Kind| {
        let is_filtered = !needs_all && matches!(kind, Kind::Ingress | Kind::Route(_));
        (kind, if is_filtered { index.overlapping(kind, hosts) } else { view.list(&kind.stored()) })
    };
    let kinds = [Kind::IngressClass, Kind::GatewayClass, Kind::Ingress].into_iter().chain(Kind::OF_GATEWAYS);
    let found: Vec<_> = kinds.map(stored).collect();
    drop(index);
    for (kind, of_kind) in found {
        for object in of_kind {
            // The status of a Gateway says whether it shares the nodes' addresses.
            let status = if kind == Kind::Gateway { "status.listeners" } else { "status" };
            objects.put(kind, &object.without(&["metadata.managedFields", status]));
            namespaces.insert(object.key.namespace.clone());
        }
    }
    for namespace in namespaces.into_iter().filter_map(|name| view.get(&Key::new("namespaces", "", name))) {
        objects.put(Kind::Namespace, &namespace.metadata());
    }
    objects
}

/// The cost of the other objects that share a budget with this one.
fn cost_of_others(view: &dyn View, kind: Kind, tree: &Tree) -> Cost {
    let sharing = if kind == Kind::Ingress { &[Kind::Ingress][..] } else { &Kind::OF_GATEWAYS };
    let mut index = view.hosts();
    let of_kind = |of: &Kind| {
        let name = if *of == kind { meta::name(tree) } else { "" };
        index.of(*of).cost_beside(&ObjectName::new(meta::namespace(tree), name))
    };
    sharing.iter().map(of_kind).sum()
}
