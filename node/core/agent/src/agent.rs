//! The state machine for all Pods of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dhow_types::{IpPair, Machine, Time, Uid};

use crate::container::ContainerRun;
use crate::exits::keep_init_results;
use crate::k8s::Pod;
use crate::message::{In, Out};
use crate::pod::PodRun;
use crate::pod::admission::OtherPods;
use crate::pod::resize::PodRequests;
use crate::readiness::{PodReadiness, View};

/// Evicted Pods that are remembered. The first ones are kept, because an update's trial begins with the agent.
const EVICTED_MAX: usize = 16;

/// What the agent must know about its node.
#[derive(Clone, Debug)]
pub struct Config {
    /// `status.hostIPs` of its pods.
    pub host_ips: IpPair,
    /// What its pods may request together, in thousandths of a CPU.
    pub allocatable_cpu_m: i64,
    /// And in bytes of memory.
    pub allocatable_memory: i64,
}

/// Whether a saved Pod's volumes still hold what its init containers wrote, so that they need not run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitResults {
    Kept,
    Lost,
}

/// Something of all pods of a node together.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// How many have a status to write.
    pub(crate) waiting: usize,
    /// What they have been granted of what they requested.
    pub(crate) requests: PodRequests,
    /// The number of Pods with a container that is running or starting.
    busy: usize,
    /// The number of Pods whose hooks or containers a stopping agent waits for.
    stopping: usize,
    /// The number of Pods that count toward the node's capacity.
    active: usize,
}

impl Totals {
    fn add(&mut self, pod: &PodRun) {
        self.waiting += usize::from(pod.waiting());
        self.requests += pod.requests();
        self.busy += usize::from(pod.busy());
        self.stopping += usize::from(pod.is_stopping());
        self.active += usize::from(pod.holds_resources());
    }

    fn subtract(&mut self, pod: &PodRun) {
        self.waiting -= usize::from(pod.waiting());
        self.requests -= pod.requests();
        self.busy -= usize::from(pod.busy());
        self.stopping -= usize::from(pod.is_stopping());
        self.active -= usize::from(pod.holds_resources());
    }
}

/// The life cycle of the pods of one node.
///
/// Inputs about a pod that it does not know (any more) are ignored: what was wished for a pod may be answered after
/// the pod is gone.
#[derive(Clone, Debug)]
pub struct Agent {
    config: Config,
    /// Boxed, because a third of the slots of a `BTreeMap` is empty.
    pods: BTreeMap<Uid, Box<PodRun>>,
    /// The Pods with a pending resize.
    resizing: BTreeSet<Uid>,
    /// Long-running Pods that were evicted under pressure, and are gone.
    evicted: Vec<(Uid, Arc<Pod>)>,
    wakes: BTreeSet<(Time, Uid)>,
    totals: Totals,
    has_readiness_change: bool,
    shutdown: Option<Shutdown>,
}

/// The state of an agent that is stopping.
#[derive(Clone, Copy, Debug)]
struct Shutdown {
    /// The longest grace period.
    grace_ms: u64,
    /// Set while the node still accepts connections, which may need a Pod that has yet to start.
    is_serving: bool,
}

impl Shutdown {
    fn spares(self, pod: &PodRun) -> bool {
        self.is_serving && pod.is_long_running() && !pod.has_instances()
    }
}

impl Agent {
    /// An agent without pods.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            pods: BTreeMap::new(),
            resizing: BTreeSet::new(),
            evicted: Vec::new(),
            wakes: BTreeSet::new(),
            totals: Totals::default(),
            has_readiness_change: true,
            shutdown: None,
        }
    }

    /// The pods that it knows.
    pub fn pods(&self) -> impl Iterator<Item = &Uid> {
        self.pods.keys()
    }

    /// Returns the last object of a Pod, which is kept until the Pod has been torn down.
    pub fn object(&self, uid: &Uid) -> Option<&Arc<Pod>> {
        self.pods.get(uid).map(|run| &run.pod)
    }

    /// Returns its own copy of a Pod's UID.
    pub fn uid(&self, uid: &Uid) -> Option<&Uid> {
        self.pods.get_key_value(uid).map(|(own, _)| own)
    }

    /// How many pods it knows.
    pub fn len(&self) -> usize {
        self.pods.len()
    }

    /// Whether it knows no pod.
    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// Stops all containers with their hooks, each within its Pod's grace period or `grace_ms`, and starts no more.
    pub fn shut_down(&mut self, now: Time, grace_ms: u64, out: &mut Vec<Out>) {
        self.stop_each(now, Shutdown { grace_ms, is_serving: false }, &|pod| pod.shut_down(now, grace_ms), out);
    }

    /// Begins a restart with the work that may take long: stops the Pods that listen on no port, and runs the `preStop`
    /// hooks of the others. Those keep serving until [`Self::shut_down`]. Long-running Pods still start.
    pub fn stop_slow_pods(&mut self, now: Time, grace_ms: u64, listens: &dyn Fn(&Uid) -> bool, out: &mut Vec<Out>) {
        let stop = |pod: &mut PodRun| {
            if !listens(&pod.uid) {
                pod.shut_down(now, grace_ms);
            } else if pod.stops_slowly() {
                pod.hold(now, grace_ms);
            }
        };
        self.stop_each(now, Shutdown { grace_ms, is_serving: true }, &stop, out);
    }

    /// Reports all Pods as not ready, so that other nodes send no more requests. They serve until [`Self::shut_down`].
    pub fn withdraw_pods(&mut self, now: Time, grace_ms: u64, out: &mut Vec<Out>) {
        self.stop_each(now, Shutdown { grace_ms, is_serving: false }, &|pod| pod.hold(now, grace_ms), out);
    }

    /// Whether a hook or a container that was told to stop has not ended yet.
    pub fn is_stopping_pods(&self) -> bool {
        self.totals.stopping > 0
    }

    /// Returns whether the agent's shutdown has begun to stop a Pod.
    pub fn is_shutting_down(&self, uid: &Uid) -> bool {
        self.pods.get(uid).is_some_and(|pod| pod.shutdown_grace_ms.is_some())
    }

    fn stop_each(&mut self, now: Time, shutdown: Shutdown, stop: &dyn Fn(&mut PodRun), out: &mut Vec<Out>) {
        self.shutdown = Some(shutdown);
        self.has_readiness_change = true;
        for uid in self.pods.keys().cloned().collect::<Vec<_>>() {
            if let Some(pod) = self.pods.get_mut(&uid).filter(|pod| !shutdown.spares(pod)) {
                self.totals.subtract(pod);
                stop(pod);
                self.totals.add(pod);
            }
            self.step(now, &uid, None, out);
        }
    }

    /// Whether a container is running or being started.
    pub fn is_busy(&self) -> bool {
        self.totals.busy > 0
    }

    /// Returns the number of Pods that have not ended.
    pub fn active_pods(&self) -> usize {
        self.totals.active
    }

    /// Whether a status has yet to be written.
    pub fn has_unwritten_status(&self) -> bool {
        self.totals.waiting > 0
    }

    /// Follows a step of the wall clock from `before`, so that no timer fires early or late.
    pub fn shift(&mut self, before: Time, step_ms: i64) {
        self.pods.values_mut().for_each(|pod| pod.shift(before, step_ms));
        self.wakes = self.pods.iter().filter_map(|(uid, pod)| Some((pod.wake()?, uid.clone()))).collect();
    }

    /// Adopts a saved Pod at an offline start. It is not refused for lack of room, because nothing could replace it.
    pub fn restore(&mut self, now: Time, uid: Uid, pod: Arc<Pod>, init_results: InitResults, out: &mut Vec<Out>) {
        if !self.pods.contains_key(&uid) {
            let mut pod = PodRun::adopt(now, uid, pod);
            pod.is_restored = true;
            if init_results == InitResults::Kept {
                keep_init_results(&mut pod);
            }
            self.add(now, pod, out);
        }
    }

    /// Returns whether an eviction keeps a Pod stopped.
    pub fn is_suspended(&self, uid: &Uid) -> bool {
        self.pods.get(uid).is_some_and(|pod| pod.is_suspended())
    }

    /// Returns the readiness of the Pods that have addresses, whether or not their statuses have been written.
    pub fn readiness(&self) -> View {
        let mut view = View::new();
        for run in self.pods.values() {
            let Some((ips, ready)) = readiness_of(run) else { continue };
            let namespace = run.pod.metadata.namespace.as_deref().unwrap_or_default();
            view.extend(ips.iter().map(|ip| (ip, PodReadiness { namespace: namespace.to_owned(), ready })));
        }
        view
    }

    /// Returns each Pod with its phase and readiness, whether or not its status has been written.
    pub fn states(&self) -> impl Iterator<Item = (&Uid, &Pod, &'static str, bool)> {
        let is_ready = |run| readiness_of(run).is_some_and(|(_, ready)| ready);
        self.pods.iter().map(move |(uid, run)| (uid, &*run.pod, run.phase(run.outcome()), is_ready(run)))
    }

    /// Returns the Pods that should be running after a restart of the agent, and whether each is ready.
    pub fn long_running(&self) -> impl Iterator<Item = (&Uid, &Pod, bool)> {
        let pods = self.pods.iter().filter(|(_, run)| run.is_long_running());
        let is_ready = |run: &PodRun| run.unproven_until.is_none() && readiness_of(run).is_some_and(|(_, ready)| ready);
        pods.map(move |(uid, run)| (uid, &*run.pod, is_ready(run)))
            .chain(self.evicted.iter().map(|(uid, pod)| (uid, &**pod, false)))
    }

    /// Returns whether [`Self::readiness`] may have changed since the last call.
    pub fn take_readiness_change(&mut self) -> bool {
        std::mem::take(&mut self.has_readiness_change)
    }

    fn add(&mut self, now: Time, mut pod: PodRun, out: &mut Vec<Out>) {
        let uid = pod.uid.clone();
        pod.shutdown_grace_ms = self.shutdown.filter(|shutdown| !shutdown.spares(&pod)).map(|it| it.grace_ms);
        let others = OtherPods { requests: self.totals.requests, pods: self.pods.values().map(Box::as_ref) };
        pod.admit(now, &self.config, others, out);
        self.totals.add(&pod);
        self.pods.insert(uid.clone(), Box::new(pod));
        self.step(now, &uid, None, out);
    }

    fn step(&mut self, now: Time, uid: &Uid, input: Option<In>, out: &mut Vec<Out>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        if let Some(at) = pod.wake() {
            self.wakes.remove(&(at, uid.clone()));
        }
        self.totals.subtract(pod);
        let readiness = readiness_of(pod);
        if let Some(input) = input {
            pod.handle(now, input, out);
        }
        if pod.has_pending_resize() {
            self.resizing.insert(uid.clone());
        }
        if pod.asks(now) && self.shutdown.is_none() {
            // Others may have waited for the same room, and come before it.
            self.totals.add(pod);
            self.has_readiness_change = true;
            return self.resize(now, out);
        }
        pod.advance(now, &self.config, &self.totals, out);
        self.has_readiness_change |= readiness_of(pod) != readiness;
        self.totals.add(pod);
        if let Some(at) = pod.wake() {
            self.wakes.insert((at, uid.clone()));
        }
        if !pod.has_pending_resize() || pod.finished() {
            self.resizing.remove(uid);
        }
        if pod.finished() {
            self.totals.subtract(pod);
            if let Some(at) = pod.wake() {
                self.wakes.remove(&(at, uid.clone()));
            }
            if pod.is_long_running() && self.evicted.len() < EVICTED_MAX {
                self.evicted.push((uid.clone(), pod.pod.clone()));
            }
            self.pods.remove(uid);
        }
    }

    /// Gives pods the other resources that they ask for, in their order, as far as there is room.
    fn resize(&mut self, now: Time, out: &mut Vec<Out>) {
        let asking = self.resizing.iter().filter_map(|uid| Some((self.pods.get(uid)?.turn(now)?, uid.clone())));
        for (_, uid) in asking.collect::<BTreeSet<_>>() {
            if let Some(pod) = self.pods.get_mut(&uid) {
                pod.take_turn();
            }
            self.step(now, &uid, None, out);
        }
    }
}

impl Machine for Agent {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        let Some(uid) = uid_of(&input) else { return };
        if let In::Pod(pod) = &input
            && !self.pods.contains_key(&uid)
        {
            return self.add(now, PodRun::adopt(now, uid, pod.clone()), out);
        }
        self.step(now, &uid, Some(input), out);
    }

    fn next_wake(&self) -> Option<Time> {
        self.wakes.first().map(|(at, _)| *at)
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        // Each pod is looked at once, so that a pod that wants to be woken at once cannot keep the loop for itself.
        let due: Vec<Uid> = self.wakes.iter().take_while(|(at, _)| *at <= now).map(|(_, uid)| uid.clone()).collect();
        for uid in due {
            self.step(now, &uid, None, out);
        }
    }
}

fn readiness_of(pod: &PodRun) -> Option<(IpPair, bool)> {
    let ips = pod.ips.filter(|_| pod.sandboxed())?;
    let is_ending = pod.over() || pod.deleting() || (pod.shutdown_grace_ms.is_some() && !pod.is_held);
    Some((ips, !is_ending && pod.serving().all(ContainerRun::ready) && pod.closed_gate().is_none()))
}

fn uid_of(input: &In) -> Option<Uid> {
    match input {
        In::Pod(pod) => pod.metadata.uid.as_deref().map(Uid::new),
        In::Gone(uid) | In::SandboxRemoved(uid) | In::Resume(uid) | In::Cleared(uid) => Some(uid.clone()),
        In::SandboxReady { uid, .. }
        | In::SandboxFailed { uid, .. }
        | In::Evict { uid, .. }
        | In::StatusWritten { uid, .. }
        | In::Deleted { uid, .. } => Some(uid.clone()),
        In::PullBegan { at }
        | In::Pulled { at, .. }
        | In::CompileQueued { at }
        | In::CompileBegan { at }
        | In::Compiled { at, .. }
        | In::QuickCode { at, .. }
        | In::Listening { at, .. }
        | In::Started { at, .. }
        | In::StartFailed { at, .. }
        | In::Exited { at, .. }
        | In::Resized { at, .. }
        | In::Degraded { at, .. }
        | In::Probed { at, .. }
        | In::Hooked { at, .. } => Some(at.uid.clone()),
    }
}
