//! Lets a client read listed objects as the controllers and the scheduler do, so that a diagnosis agrees with them.

use crate::cache::Cache;
use crate::controllers::{endpoint_ports, ingress_warnings};
use crate::scheduler::{Placement, holds_place};
use crate::views::{Ingress, Node, Phase, Pod, Resources, Service, Taint, UNSCHEDULABLE, resource};
use dhow_api::kinds::pod_requests::Amounts as _;
use dhow_api::{Tree, meta};
use dhow_routes::IngressClasses;
use dhow_state::{Change, Key, Object};
use dhow_types::Time;
use serde::Serialize;
use std::sync::Arc;

/// Objects in the controllers' cache.
#[derive(Default)]
pub struct Observed(Cache);

/// The controllers' view of a Pod.
#[derive(Clone, Copy)]
pub struct ObservedPod<'a>(&'a Pod);

/// A node's requested and allocatable resources, as the scheduler counts them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeCapacity {
    pub node: String,
    pub requested: NodeAmounts,
    pub allocatable: NodeAmounts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeAmounts {
    pub cpu_millis: i64,
    pub memory_bytes: i64,
    pub pods: i64,
}

impl Observed {
    pub fn add(&mut self, now: Time, object: Object) {
        let revision = object.revision;
        let key = object.key.clone();
        let last = Arc::new(object);
        self.0.apply(now, &Change { revision, key, old: None, new: Some(Arc::clone(&last)), last });
    }

    pub fn pods(&self) -> impl Iterator<Item = ObservedPod<'_>> {
        self.0.everywhere::<Pod>().map(|pod| ObservedPod(pod))
    }

    pub fn pod(&self, namespace: &str, name: &str) -> Option<ObservedPod<'_>> {
        self.0.get::<Pod>(&Key::new(resource::PODS, namespace, name)).map(|pod| ObservedPod(pod))
    }

    pub fn pods_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = ObservedPod<'a>> {
        self.0.pods_on(node).map(|pod| ObservedPod(pod))
    }

    /// Returns whether a Pod only stands by to replace a working one on quick code, and is no replica yet.
    pub fn is_extra(&self, pod: ObservedPod<'_>) -> bool {
        self.0.is_extra(pod.0)
    }

    /// Returns the active Pods that an object controls directly.
    pub fn pods_of(&self, owner: &Tree) -> Vec<ObservedPod<'_>> {
        active(self.0.pods_of(meta::uid(owner)))
    }

    /// Returns the active Pods that mount a claim.
    pub fn pods_with(&self, claim: &Tree) -> Vec<ObservedPod<'_>> {
        active(self.0.pods_with(&key(resource::CLAIMS, claim)))
    }

    /// Returns the active Pods that a Service selects, or `None` if its endpoints do not come from a selector.
    pub fn pods_behind(&self, service: &Tree) -> Option<Vec<ObservedPod<'_>>> {
        let view = self.0.get::<Service>(&key(resource::SERVICES, service)).filter(|view| view.has_endpoints())?;
        let labels = view.selector.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        Some(active(self.0.pods_with_rarest(meta::namespace(service), labels).filter(|pod| view.selects(pod))))
    }

    /// Returns the `ports` of the EndpointSlice that a Service has for a Pod.
    pub fn endpoint_ports(&self, service: &Tree, pod: ObservedPod<'_>) -> Vec<Tree> {
        let view = self.0.get::<Service>(&key(resource::SERVICES, service));
        view.map(|view| endpoint_ports(view, pod.0)).unwrap_or_default()
    }

    /// Returns an Ingress as the nodes read it.
    pub fn routes(&self, ingress: &Tree) -> Option<&dhow_routes::Ingress> {
        self.0.get::<Ingress>(&key(resource::INGRESSES, ingress)).map(|view| &view.routes)
    }

    /// Returns the reason and the message of each warning that the controller would record for an Ingress now.
    pub fn ingress_warnings(&self, classes: &IngressClasses, ingress: &Tree) -> Vec<(&'static str, String)> {
        let view = self.0.get::<Ingress>(&key(resource::INGRESSES, ingress));
        let notes = view.into_iter().flat_map(|view| ingress_warnings(&self.0, classes, view, ingress));
        notes.map(|note| (note.reason, note.message)).collect()
    }

    /// Returns the nodes that a Pod's selector and affinity allow, each with the key of a taint that keeps the Pod off it.
    /// A cordon counts as its taint.
    pub fn nodes_for<'a>(&'a self, pod: &Tree) -> impl Iterator<Item = (&'a str, Option<&'a str>)> + use<'a> {
        let placement = Placement::of(&pod["spec"]);
        let cordon =
            Taint { key: UNSCHEDULABLE.into(), value: String::new(), effect: "NoSchedule".into(), added: None };
        self.0.everywhere::<Node>().filter_map(move |node| {
            placement.selects(node).then_some(())?;
            let cordon = (node.unschedulable && !placement.tolerates(&cordon)).then_some(UNSCHEDULABLE);
            let taint = node.blocking_taints.iter().find(|taint| !placement.tolerates(taint));
            Some((&*node.object.key.name, cordon.or(taint.map(|taint| &*taint.key))))
        })
    }

    /// Returns all nodes, by name.
    pub fn capacity(&self) -> Vec<NodeCapacity> {
        let amounts = |of: &Resources, pods| NodeAmounts { cpu_millis: of.cpu_m, memory_bytes: of.memory, pods };
        let of_node = |node: &Arc<Node>| {
            let name = node.object.key.name.to_string();
            let mut sum = Resources::default();
            let mut pods = 0;
            for pod in self.0.pods_on(&name).filter(|pod| holds_place(pod)) {
                sum.add(&pod.requests);
                pods += 1;
            }
            let allocatable = amounts(&node.allocatable, node.pods_max);
            NodeCapacity { node: name, requested: amounts(&sum, pods), allocatable }
        };
        self.0.everywhere::<Node>().map(of_node).collect()
    }
}

impl<'a> ObservedPod<'a> {
    pub fn object(self) -> &'a Object {
        &self.0.object
    }

    /// The UID of its controller.
    pub fn controller(self) -> Option<&'a str> {
        self.0.controller.as_deref()
    }

    /// Whether it has neither finished nor begun to terminate.
    pub fn is_active(self) -> bool {
        self.0.active()
    }

    pub fn is_ready(self) -> bool {
        self.0.ready()
    }

    pub fn created(self) -> Time {
        self.0.created
    }

    pub fn has_ended(self) -> bool {
        self.0.phase.is_terminal()
    }

    pub fn has_succeeded(self) -> bool {
        self.0.phase == Phase::Succeeded
    }

    /// Whether the built-in scheduler places it.
    pub fn is_ours_to_schedule(self) -> bool {
        self.0.ours_to_schedule
    }

    /// Its effective request of a resource: thousandths for `cpu`, otherwise units.
    pub fn request(self, resource: &str) -> i64 {
        let requests = &self.0.requests;
        match resource {
            "cpu" => requests.cpu_m,
            "memory" => requests.memory,
            "ephemeral-storage" => requests.ephemeral,
            _ => requests.extended.get(resource).copied().unwrap_or(0),
        }
    }
}

fn key(resource: &str, object: &Tree) -> Key {
    Key::new(resource, meta::namespace(object), meta::name(object))
}

fn active<'a>(pods: impl Iterator<Item = &'a Arc<Pod>>) -> Vec<ObservedPod<'a>> {
    pods.filter(|pod| pod.active()).map(|pod| ObservedPod(pod)).collect()
}
