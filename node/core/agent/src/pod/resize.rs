//! In-place resizing of a running Pod.
//!
//! The requested resources are granted when the node has room for them. Until then the Pod runs unchanged, and
//! [`PodRun::pod`] has the resources that were last granted. A running container is resized in place, or restarted if
//! its resize policy requires it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use dhow_api::kinds::pod_requests::{Amounts, effective};
use dhow_api::quantity::Quantity;
use dhow_runtime_contract::{MemoryInUse, PodLimits};
use dhow_types::Time;
use serde_json::{Map, Value, json};

use super::{Ending, PodRun, RUNNING_WRITE_MS, Sandbox};
use crate::agent::{Config, Totals};
use crate::container::ContainerStep;
use crate::ephemeral::is_ephemeral;
use crate::k8s::{Container, Pod, ResourceRequirements};
use crate::message::{ContainerRef, EventKind, Out};
use crate::spec;
use crate::status::ConditionReason;

/// The conditions of a pod whose resources are to change, while they are.
pub(crate) const PENDING: &str = "PodResizePending";
pub(crate) const IN_PROGRESS: &str = "PodResizeInProgress";
/// Why a resize is pending: the node can never, or cannot now, give so much.
const INFEASIBLE: &str = "Infeasible";
const DEFERRED: &str = "Deferred";

/// How often it is looked whether there is room by now, or whether a container has given back enough memory.
const RETRY_MS: u64 = 10_000;

/// Resources that the Pod's spec requests and that are not granted yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingResize {
    pod: Arc<Pod>,
    /// When it is looked (again) whether there is room; `None` while it is the pod's turn.
    pub(super) until: Option<Time>,
    /// Why there was none.
    why: Option<ConditionReason>,
}

/// The resources of a running container that differ from those granted to its Pod.
#[derive(Clone, Debug)]
pub(crate) struct UnappliedResize {
    /// What it runs with.
    pub(crate) resources: Option<ResourceRequirements>,
    /// The Pod-level resources that it runs with.
    pod_resources: Option<ResourceRequirements>,
    /// When it is (again) given what its pod has.
    pub(super) until: Option<Time>,
    /// Why it could not take that.
    fault: Option<String>,
}

/// What a pod or several request: thousandths of a CPU, and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodRequests {
    pub(super) cpu_m: i128,
    pub(super) memory: i128,
}

impl PodRequests {
    /// What the pod needs of its node, as the scheduler counts it.
    pub(super) fn of(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::default() };
        let needs = |name: &str| {
            let of = |container: &Container| spec::request(container, name);
            let inits = spec.init_containers.iter().flatten();
            let inits = inits.map(|container| (container.restart_policy.as_deref(), of(container)));
            let mut sum = spec::pod_request(pod, name).or_else(|| effective(inits, spec.containers.iter().map(of)));
            sum.add(&spec.overhead.as_ref().and_then(|overhead| spec::amount(overhead, name)));
            sum.unwrap_or(Quantity::ZERO)
        };
        Self { cpu_m: needs("cpu").milli(), memory: needs("memory").value() }
    }

    /// Whether it is more of anything.
    fn exceeds(self, other: Self) -> bool {
        self.cpu_m > other.cpu_m || self.memory > other.memory
    }
}

impl AddAssign for PodRequests {
    fn add_assign(&mut self, other: Self) {
        self.cpu_m += other.cpu_m;
        self.memory += other.memory;
    }
}

impl SubAssign for PodRequests {
    fn sub_assign(&mut self, other: Self) {
        self.cpu_m -= other.cpu_m;
        self.memory -= other.memory;
    }
}

/// The pod with the resources that its stored status says it has: its object may ask for others, which the node has not
/// granted yet, or never will.
pub fn granted(pod: &Arc<Pod>) -> Arc<Pod> {
    let statuses = pod.status.iter().flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses));
    let stored = |container: &Container| {
        statuses.clone().flatten().find(|status| status.name == container.name)?.resources.as_ref()
    };
    let whole = pod.status.as_ref().and_then(|status| status.resources.as_ref()).or(pod_resources(pod));
    let is_applied =
        |container: &Container| stored(container).is_none_or(|has| container.resources.as_ref() == Some(has));
    if whole == pod_resources(pod) && containers(pod).all(is_applied) {
        return pod.clone();
    }
    Arc::new(with_resources(pod, whole, |container| stored(container).or(container.resources.as_ref()).cloned()))
}

/// The pod as it was [`granted`], and its object, if that asks for other resources. Whether there is room for those is
/// seen a moment later: an agent that starts takes up its pods one by one, and has to know them all.
pub(super) fn adopt(now: Time, pod: Arc<Pod>) -> (Arc<Pod>, Option<Box<PendingResize>>) {
    let granted = granted(&pod);
    let same = Arc::ptr_eq(&granted, &pod);
    (granted, (!same).then(|| Box::new(PendingResize { pod, until: Some(now + 1), why: None })))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

/// Returns the Pod-level resources, if the Pod states any.
fn pod_resources(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref().filter(|stated| stated.requests.is_some() || stated.limits.is_some())
}

/// Whether two forms of a pod have the same resources. One may have more ephemeral containers, which have none.
fn have_same(one: &Pod, other: &Pod) -> bool {
    pod_resources(one) == pod_resources(other)
        && containers(one).zip(containers(other)).all(|(one, other)| one.resources == other.resources)
}

fn with_resources(
    pod: &Pod,
    whole: Option<&ResourceRequirements>,
    of: impl Fn(&Container) -> Option<ResourceRequirements>,
) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = pod.spec.as_mut().map(Arc::make_mut) {
        spec.resources = whole.cloned();
        for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
            container.resources = of(container);
        }
    }
    pod
}

/// Why the node cannot give a pod as much as is `wanted`. What a pod `has`, it may keep.
fn shortage(wanted: PodRequests, has: PodRequests, others: PodRequests, config: &Config) -> Option<ConditionReason> {
    let of_node = (i128::from(config.allocatable_cpu_m), i128::from(config.allocatable_memory));
    let rows = [
        ("cpu", wanted.cpu_m, has.cpu_m, others.cpu_m, of_node.0),
        ("memory", wanted.memory, has.memory, others.memory, of_node.1),
    ];
    let grows = || rows.iter().filter(|(_, wanted, has, ..)| wanted > has);
    let never = grows().find(|(_, wanted, .., capacity)| wanted > capacity).map(|(name, wanted, .., capacity)| {
        ConditionReason {
            reason: INFEASIBLE,
            message: format!("Node didn't have enough capacity: {name}, requested: {wanted}, capacity: {capacity}"),
        }
    });
    never.or_else(|| {
        let (name, wanted, _, used, capacity) =
            grows().find(|(_, wanted, _, used, capacity)| wanted + used > *capacity)?;
        Some(ConditionReason { reason: DEFERRED, message: shortage_message(name, *wanted, *used, *capacity) })
    })
}

/// Refuses the first Pod-level limits of a Pod: its running containers share no counters that could enforce them.
fn adds_pod_limits(has: &Pod, wanted: &Pod) -> Option<ConditionReason> {
    let is_limited = |pod| spec::pod_limits(pod) != PodLimits::default();
    (is_limited(wanted) && !is_limited(has)).then(|| ConditionReason {
        reason: INFEASIBLE,
        message: "Pod-level limits cannot be added to a Pod that started without any: create the Pod again".to_owned(),
    })
}

pub(super) fn shortage_message(name: &str, wanted: i128, used: i128, capacity: i128) -> String {
    format!("Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}")
}

/// The place of a pod among those that wait for other resources, the first being the lowest: by priority, then by QoS class, then
/// by how long they wait.
pub(super) fn place(pod: &Pod, since: Time) -> (Reverse<i32>, usize, Time) {
    let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
    let class = pod.status.as_ref().and_then(|status| status.qos_class.as_deref());
    let rank = ["Guaranteed", "Burstable"].iter().position(|name| class == Some(name)).unwrap_or(2);
    (Reverse(priority), rank, since)
}

/// What becomes of a pod's resources, as a kubelet tells it.
fn summary(what: &str, pod: &Pod, error: &str) -> String {
    let Some(spec) = &pod.spec else { return what.to_owned() };
    let one = |container: &Container| json!({"name": container.name, "resources": container.resources});
    let mut summary = Map::new();
    if let Some(inits) = &spec.init_containers {
        summary.insert("initContainers".to_owned(), inits.iter().map(one).collect());
    }
    let mains = spec.containers.iter().filter(|container| !is_ephemeral(pod, &container.name));
    summary.insert("containers".to_owned(), mains.map(one).collect());
    if let Some(whole) = pod_resources(pod) {
        summary.insert("resources".to_owned(), json!(whole));
    }
    summary.insert("generation".to_owned(), json!(pod.metadata.generation));
    if !error.is_empty() {
        summary.insert("error".to_owned(), json!(error));
    }
    format!("Pod resize {what}: {}", Value::Object(summary))
}

impl PodRun {
    /// What it takes of the node.
    pub(crate) fn requests(&self) -> PodRequests {
        if self.holds_resources() { self.requests } else { PodRequests::default() }
    }

    /// Whether the Pod occupies any of the node's resources.
    pub(crate) fn holds_resources(&self) -> bool {
        let has_ended = self.archived || self.gone || (self.over() || self.deleting()) && !self.busy();
        !has_ended && !matches!(self.sandbox, Sandbox::Removed(_))
    }

    /// Takes what the pod's object says now, but for resources that have to be granted.
    pub(super) fn take(&mut self, now: Time, pod: Arc<Pod>) {
        let before = self.asked.take();
        if have_same(&self.pod, &pod) {
            if before.is_some() {
                // It does not want them any more.
                self.report.touch(now);
            }
            self.pod = pod;
            return;
        }
        let granted = |container: &Container| spec::container(&self.pod, &container.name)?.resources.clone();
        self.pod = Arc::new(with_resources(&pod, pod_resources(&self.pod), granted));
        let before = before.filter(|asked| have_same(&asked.pod, &pod));
        let (until, why) = before.map_or((Some(now), None), |asked| (asked.until, asked.why));
        self.asked = Some(Box::new(PendingResize { pod, until, why }));
    }

    /// Whether its object asks for resources that are not granted.
    pub(crate) fn has_pending_resize(&self) -> bool {
        self.asked.is_some()
    }

    /// Whether it is time to look for room for what the pod's object asks for.
    pub(crate) fn asks(&self, now: Time) -> bool {
        let until = self.asked.as_ref().and_then(|asked| asked.until);
        until.is_some_and(|at| at <= now) && self.ending().is_none()
    }

    /// When its turn is among the pods that ask for other resources, if it does. First come those that ask for no more: they may
    /// make room.
    pub(crate) fn turn(&self, now: Time) -> Option<impl Ord + use<>> {
        let asked = self.asked.as_ref().filter(|_| self.ending().is_none())?;
        let grows = PodRequests::of(&asked.pod).exceeds(self.requests);
        Some((grows, place(&self.pod, self.conditions.since(PENDING).unwrap_or(now))))
    }

    /// Lets the next look at the pod decide.
    pub(crate) fn take_turn(&mut self) {
        if let Some(asked) = &mut self.asked {
            asked.until = None;
        }
    }

    /// Grants what the pod's object asks for if it is its turn and the node has room for it beside the `others`.
    pub(super) fn grant(&mut self, now: Time, config: &Config, others: &Totals, out: &mut Vec<Out>) {
        let Some(until) = self.asked.as_ref().map(|asked| asked.until) else { return };
        if let Some(until) = until {
            return self.note_wake(until);
        }
        let Some(mut asked) = self.asked.take() else { return };
        let lacks_room = || shortage(PodRequests::of(&asked.pod), self.requests, others.requests, config);
        let Some(why) = adds_pod_limits(&self.pod, &asked.pod).or_else(lacks_room) else {
            return self.granted(now, asked.pod, out);
        };
        if asked.why.as_ref().is_none_or(|told| told.reason != why.reason) {
            let reason = if why.reason == INFEASIBLE { "ResizeInfeasible" } else { "ResizeDeferred" };
            let message = summary(why.reason, &asked.pod, &why.message);
            self.event(now, None, EventKind::Warning, reason, message, out);
            self.conditions.begin(now, PENDING);
            self.report.touch(now);
            asked.why = Some(why);
        }
        asked.until = Some(now + RETRY_MS);
        self.due(asked.until, now);
        self.asked = Some(asked);
    }

    fn granted(&mut self, now: Time, pod: Arc<Pod>, out: &mut Vec<Out>) {
        let before = std::mem::replace(&mut self.pod, pod);
        self.requests = PodRequests::of(&self.pod);
        for container in &mut self.containers {
            if !container.exists() && !matches!(container.step, ContainerStep::Starting { .. }) {
                continue;
            }
            let of = |pod| (container.spec(pod).and_then(|spec| spec.resources.clone()), pod_resources(pod).cloned());
            let had = of(&before);
            let has = of(&self.pod);
            let applied = container.misfit.take().map_or(had, |misfit| (misfit.resources, misfit.pod_resources));
            container.misfit = (applied != has).then(|| {
                Box::new(UnappliedResize { resources: applied.0, pod_resources: applied.1, until: None, fault: None })
            });
        }
        let message = summary("started", &self.pod, "");
        self.event(now, None, EventKind::Normal, "ResizeStarted", message, out);
        self.report.touch_later(now + RUNNING_WRITE_MS);
        self.say_if_complete(now, out);
    }

    /// Gives a running container what its pod has been granted, or restarts it for that.
    pub(super) fn fit(&mut self, at: usize, now: Time, out: &mut Vec<Out>) {
        let Some(until) = self.containers[at].misfit.as_ref().map(|misfit| misfit.until) else { return };
        if !self.due(until, now) {
            return;
        }
        let pod = self.pod.clone();
        let reference = self.container_ref(at);
        let container = &mut self.containers[at];
        let Some((spec, misfit)) = container.spec(&pod).zip(container.misfit.as_mut()) else { return };
        if wants_restart(&pod, spec, misfit) {
            container.renewed = true;
            let message = format!("Container {} resize requires restart", container.name);
            return self.restart(at, self.grace_ms(Ending::Over), &message, now, out);
        }
        misfit.until = Some(now + RETRY_MS);
        let attempt = container.attempt.unwrap_or(0);
        out.push(Out::Resize {
            at: reference,
            attempt,
            bounds: spec::bounds(&pod, spec),
            pod_limits: spec::pod_limits(&pod),
        });
        self.note_wake(now + RETRY_MS);
    }

    /// A container took its new bounds, or could not.
    pub(super) fn resized(
        &mut self,
        now: Time,
        at: &ContainerRef,
        attempt: u32,
        result: Result<(), MemoryInUse>,
        out: &mut Vec<Out>,
    ) {
        let Some(at) = self.find(at, |step| matches!(step, ContainerStep::Running { .. })) else { return };
        let container = &mut self.containers[at];
        if container.attempt != Some(attempt) {
            return;
        }
        let Err(MemoryInUse { limit, used }) = result else { return self.finish_resize(at, now, out) };
        let Some(misfit) = container.misfit.as_mut().filter(|misfit| misfit.fault.is_none()) else { return };
        let is_of_pod = spec::pod_limits(&self.pod).memory == Some(limit);
        let subject = if is_of_pod { "pod".to_owned() } else { format!("container \"{}\"", container.name) };
        let fault = format!(
            "cannot decrease memory limits: attempting to set {subject} memory limit ({limit}) below current usage ({used})"
        );
        let message = summary("error", &self.pod, &fault);
        misfit.fault = Some(fault);
        self.event(now, None, EventKind::Warning, "ResizeError", message, out);
        self.report.touch(now);
    }

    /// Records that a container has the granted resources, or will have them after its restart.
    pub(super) fn finish_resize(&mut self, at: usize, now: Time, out: &mut Vec<Out>) {
        if self.containers[at].misfit.take().is_some() {
            self.say_if_complete(now, out);
        }
    }

    fn say_if_complete(&mut self, now: Time, out: &mut Vec<Out>) {
        if self.containers.iter().all(|container| container.misfit.is_none()) {
            let message = summary("completed", &self.pod, "");
            self.event(now, None, EventKind::Normal, "ResizeCompleted", message, out);
            self.report.touch(now);
        }
    }

    /// Returns `status.resources`: the Pod-level resources that the containers run with.
    pub(crate) fn pod_resources_in_effect(&self) -> Option<&ResourceRequirements> {
        let unapplied = self.containers.iter().find_map(|container| container.misfit.as_ref());
        unapplied.map_or(pod_resources(&self.pod), |misfit| misfit.pod_resources.as_ref())
    }

    /// Returns `status.allocatedResources` of a Pod with Pod-level resources.
    pub(crate) fn pod_allocation(&self) -> Option<BTreeMap<&'static str, String>> {
        pod_resources(&self.pod)?;
        let [cpu_m, memory] =
            [self.requests.cpu_m, self.requests.memory].map(|it| i64::try_from(it).unwrap_or(i64::MAX));
        let amounts = [("cpu", Quantity::from_milli(cpu_m)), ("memory", Quantity::from_bytes(memory))];
        Some(amounts.into_iter().map(|(name, amount)| (name, amount.to_canonical())).collect())
    }

    /// Why other resources are pending, and why they are in progress, if they are.
    pub(crate) fn resizes(&self) -> (Option<ConditionReason>, Option<ConditionReason>) {
        let pending = self.asked.as_ref().and_then(|asked| asked.why.clone());
        let misfits = self.containers.iter().filter_map(|container| container.misfit.as_ref());
        let in_progress = misfits.map(|misfit| match &misfit.fault {
            Some(fault) => ConditionReason { reason: "Error", message: fault.clone() },
            None => ConditionReason { reason: "", message: String::new() },
        });
        (pending, in_progress.max_by_key(|why| !why.reason.is_empty()))
    }
}

/// Whether a container that runs with these resources is to be restarted for those that it has now.
/// A container without a limit of its own has that of its Pod.
fn wants_restart(pod: &Pod, container: &Container, had: &UnappliedResize) -> bool {
    let amounts = |[own, whole]: [Option<&ResourceRequirements>; 2], name: &str| {
        let limit = |resources: Option<&ResourceRequirements>| resources?.limits.as_ref()?.get(name).cloned();
        (own.and_then(|own| own.requests.as_ref()?.get(name).cloned()), limit(own).or_else(|| limit(whole)))
    };
    let has = [container.resources.as_ref(), pod_resources(pod)];
    let had = [had.resources.as_ref(), had.pod_resources.as_ref()];
    let policies = container.resize_policy.iter().flatten();
    policies.filter(|policy| policy.restart_policy == "RestartContainer").any(|policy| {
        let name = &policy.resource_name;
        amounts(has, name) != amounts(had, name)
    })
}
