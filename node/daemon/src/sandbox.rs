//! The node's state for each Pod: its network attachment, volumes and running containers.
//!
//! Statistics and eviction visit only the Pods that were awake lately: the usage of a dormant Pod does not change.

mod clients;
pub(crate) mod listeners;
pub(crate) mod load;
mod outcomes;
pub(crate) mod probe_successes;
mod stuck;
pub(crate) mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_engine::Container;
use dhow_image::Image;
use dhow_switch::{HostPorts, PodNet, Traffic};
use dhow_types::{IpPair, Uid};
use parking_lot::{Mutex, MutexGuard};

use crate::accounting::disk_use::DiskUse;
use crate::collections::small_map::SmallMap;
use crate::hardware::Allocation;
use crate::sandbox::usage::MeterSlot;
use crate::volumes::set_up::PodVolumes;

/// One pod that is set up.
pub(crate) struct Sandbox {
    pub(crate) pod: Arc<Pod>,
    pub(crate) ips: IpPair,
    pub(crate) net: PodNet,
    pub(crate) volumes: Arc<PodVolumes>,
    /// Its ports of the host, open as long as this is here.
    pub(crate) _host_ports: HostPorts,
    /// Its units of the node's extended resources.
    pub(crate) hardware: Arc<Allocation>,
    /// What was pulled for each container.
    pub(crate) images: SmallMap<Arc<str>, Arc<Image>>,
    /// What runs.
    pub(crate) running: SmallMap<Arc<str>, RunningContainer>,
    /// The result of the last scan of its files.
    pub(crate) disk: Option<Arc<DiskUse>>,
}

impl Sandbox {
    fn live(&self, uid: &Uid) -> LivePod {
        LivePod {
            uid: uid.clone(),
            pod: self.pod.clone(),
            traffic: self.net.traffic(),
            running: self.running.iter().map(|(name, running)| (name.clone(), running.clone())).collect(),
            volumes: self.volumes.clone(),
            disk: self.disk.clone(),
        }
    }
}

/// A pod that is set up, and what runs in it.
pub(crate) struct LivePod {
    pub(crate) uid: Uid,
    pub(crate) pod: Arc<Pod>,
    pub(crate) traffic: Traffic,
    pub(crate) running: Vec<(Arc<str>, RunningContainer)>,
    pub(crate) volumes: Arc<PodVolumes>,
    pub(crate) disk: Option<Arc<DiskUse>>,
}

impl LivePod {
    /// Returns whether it has running containers and all of them are dormant.
    pub(crate) fn is_dormant(&self) -> bool {
        !self.running.is_empty() && self.running.iter().all(|(_, running)| running.container.is_dormant())
    }
}

/// The state of a Pod that statistics and eviction visit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// It was awake at the last scan of all files, or has woken since.
    Woken,
    /// It has been dormant since then.
    Calm,
}

/// A running container.
#[derive(Clone)]
pub(crate) struct RunningContainer {
    pub(crate) attempt: u32,
    pub(crate) container: Container,
    pub(crate) meter: MeterSlot,
    pub(crate) probes: probe_successes::Successes,
    /// Whether an event has said that a probe or hook names a command that the image lacks.
    pub(crate) lacks_command: bool,
}

/// What the kubelet API needs to know of a pod, also when it has ended.
struct Known {
    pod: Arc<Pod>,
    /// The latest attempt of each container that this agent started.
    attempts: SmallMap<Arc<str>, u32>,
}

/// All pods of this node.
#[derive(Default)]
pub(crate) struct Sandboxes {
    inner: Mutex<Inner>,
    /// The Pods that have woken since `awake` was updated. A wake-up must not wait for a pass over all Pods.
    woken: Mutex<BTreeSet<Uid>>,
}

#[derive(Default)]
struct Inner {
    set_up: BTreeMap<Uid, Box<Sandbox>>,
    awake: BTreeMap<Uid, Activity>,
    known: BTreeMap<Uid, Known>,
    /// By namespace and name, the pod that is to be found under it: the youngest.
    names: BTreeMap<(String, String), Uid>,
    /// Pods that have files from an earlier agent.
    inherited: BTreeSet<Uid>,
    /// Set once `known` has all Pods of the node.
    are_listed: bool,
}

impl Sandboxes {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Notes the Pods that have files from an earlier agent.
    pub(crate) fn inherit(&self, pods: BTreeSet<Uid>) {
        self.lock().inherited = pods;
    }

    /// Notes that all Pods of a list, or of the saved state, have been put.
    pub(crate) fn set_listed(&self) {
        self.lock().are_listed = true;
    }

    pub(crate) fn are_listed(&self) -> bool {
        self.lock().are_listed
    }

    /// Whether an earlier start of a container, by this agent or another one, may have left files.
    pub(crate) fn may_have_run(&self, uid: &Uid, container: &str) -> bool {
        let inner = self.lock();
        inner.inherited.contains(uid)
            || inner.known.get(uid).is_none_or(|known| known.attempts.get(container).is_some())
    }

    /// A pod's object is new or changed.
    pub(crate) fn put_object(&self, uid: &Uid, pod: &Arc<Pod>) {
        let mut inner = self.lock();
        if let Some(sandbox) = inner.set_up.get_mut(uid) {
            sandbox.pod = pod.clone();
        }
        if let Some(known) = inner.known.get_mut(uid) {
            known.pod = pod.clone();
            return;
        }
        let name = (pod.metadata.namespace.clone().unwrap_or_default(), pod.metadata.name.clone().unwrap_or_default());
        inner.names.insert(name, uid.clone());
        inner.known.insert(uid.clone(), Known { pod: pod.clone(), attempts: SmallMap::default() });
    }

    /// A pod's latest object.
    pub(crate) fn object(&self, uid: &Uid) -> Option<Arc<Pod>> {
        self.lock().known.get(uid).map(|known| known.pod.clone())
    }

    /// The pods that have an object.
    pub(crate) fn known(&self) -> Vec<(Uid, Arc<Pod>)> {
        self.lock().known.iter().map(|(uid, known)| (uid.clone(), known.pod.clone())).collect()
    }

    /// A pod's object is gone.
    pub(crate) fn forget(&self, uid: &Uid) {
        let mut inner = self.lock();
        inner.inherited.remove(uid);
        if let Some(known) = inner.known.remove(uid) {
            let meta = &known.pod.metadata;
            let name = (meta.namespace.clone().unwrap_or_default(), meta.name.clone().unwrap_or_default());
            if inner.names.get(&name) == Some(uid) {
                inner.names.remove(&name);
            }
        }
    }

    /// The pod of that name, and its object.
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<(Uid, Arc<Pod>)> {
        let inner = self.lock();
        let uid = inner.names.get(&(namespace.to_owned(), name.to_owned()))?;
        Some((uid.clone(), inner.known.get(uid)?.pod.clone()))
    }

    /// The latest attempt of a container that this agent started.
    pub(crate) fn latest_attempt(&self, uid: &Uid, container: &str) -> Option<u32> {
        self.lock().known.get(uid)?.attempts.get(container).copied()
    }

    /// The containers that this agent started, each with its latest attempt and whether that runs.
    pub(crate) fn attempts(&self) -> Vec<(Arc<Pod>, Arc<str>, u32, bool)> {
        let inner = self.lock();
        let of_pod = |(uid, known): (&Uid, &Known)| {
            let running = inner.set_up.get(uid).map(|sandbox| &sandbox.running);
            let attempts = known.attempts.iter().map(|(container, attempt)| {
                let runs = running.is_some_and(|running| running.get(container).is_some());
                (known.pod.clone(), container.clone(), *attempt, runs)
            });
            attempts.collect::<Vec<_>>()
        };
        inner.known.iter().flat_map(of_pod).collect()
    }

    /// A pod is set up.
    pub(crate) fn insert(&self, uid: Uid, sandbox: Sandbox) {
        let mut inner = self.lock();
        if !sandbox.volumes.are_empty() || inner.inherited.contains(&uid) {
            inner.awake.insert(uid.clone(), Activity::Woken);
        }
        inner.set_up.insert(uid, Box::new(sandbox));
    }

    /// A pod is torn down.
    pub(crate) fn remove(&self, uid: &Uid) -> Option<Box<Sandbox>> {
        let mut inner = self.lock();
        inner.awake.remove(uid);
        inner.set_up.remove(uid)
    }

    /// Forgets everything; gives the pods that were set up.
    pub(crate) fn clear(&self) -> Vec<Uid> {
        let mut inner = self.lock();
        inner.are_listed = false;
        inner.known.clear();
        inner.names.clear();
        inner.awake.clear();
        std::mem::take(&mut inner.set_up).into_keys().collect()
    }

    /// Whether a pod that is set up has this directory among its volumes.
    pub(crate) fn uses(&self, dir: &Path) -> bool {
        self.lock().set_up.values().any(|sandbox| sandbox.volumes.places.values().any(|volume| volume.path() == dir))
    }

    /// Looks at a pod that is set up.
    pub(crate) fn with<R>(&self, uid: &Uid, look: impl FnOnce(&mut Sandbox) -> R) -> Option<R> {
        self.lock().set_up.get_mut(uid).map(|sandbox| look(sandbox))
    }

    /// Notes a started container.
    pub(crate) fn started(&self, uid: &Uid, container: &Arc<str>, running: RunningContainer) {
        let mut inner = self.lock();
        if let Some(known) = inner.known.get_mut(uid) {
            known.attempts.insert(container.clone(), running.attempt);
        }
        if let Some(sandbox) = inner.set_up.get_mut(uid) {
            sandbox.running.insert(container.clone(), running);
        }
    }

    /// Notes that an attempt of a container ended.
    pub(crate) fn ended(&self, uid: &Uid, container: &str, attempt: u32) {
        self.with(uid, |sandbox| {
            if sandbox.running.get(container).is_some_and(|r| r.attempt == attempt) {
                sandbox.running.remove(container);
            }
        });
        self.woke(uid);
    }

    /// A running container.
    pub(crate) fn running(&self, uid: &Uid, container: &str) -> Option<RunningContainer> {
        self.with(uid, |sandbox| sandbox.running.get(container).cloned()).flatten()
    }

    /// The digests of what pods of this node have of the images.
    pub(crate) fn images(&self) -> BTreeSet<String> {
        let inner = self.lock();
        let images = inner.set_up.values().flat_map(|s| s.images.values().map(Arc::as_ref).chain(&s.volumes.images));
        let mut seen = BTreeSet::new();
        images.filter(|image| seen.insert(std::ptr::from_ref(*image))).flat_map(Image::digests).cloned().collect()
    }

    /// The pods that are set up, and what runs in them.
    pub(crate) fn live(&self) -> Vec<LivePod> {
        self.lock().set_up.iter().map(|(uid, sandbox)| sandbox.live(uid)).collect()
    }

    /// Returns those of them that were awake lately.
    pub(crate) fn awake(&self) -> Vec<LivePod> {
        let inner = self.lock_with_woken();
        inner.awake.keys().filter_map(|uid| Some(inner.set_up.get(uid)?.live(uid))).collect()
    }

    /// Returns those of them that were awake lately or may have files.
    pub(crate) fn awake_or_measured(&self) -> Vec<LivePod> {
        let inner = self.lock_with_woken();
        let pods = inner.set_up.iter().filter(|(uid, sandbox)| sandbox.disk.is_some() || inner.awake.contains_key(uid));
        pods.map(|(uid, sandbox)| sandbox.live(uid)).collect()
    }

    /// Notes that a Pod's usage may change.
    pub(crate) fn woke(&self, uid: &Uid) {
        self.woken.lock().insert(uid.clone());
    }

    fn lock_with_woken(&self) -> MutexGuard<'_, Inner> {
        let woken = std::mem::take(&mut *self.woken.lock());
        let mut inner = self.lock();
        let Inner { set_up, awake, .. } = &mut *inner;
        awake.extend(woken.into_iter().filter(|uid| set_up.contains_key(uid)).map(|uid| (uid, Activity::Woken)));
        inner
    }

    /// Stops visiting the Pods that were `dormant` at this scan of all files and the one before, and in between.
    pub(crate) fn rest(&self, dormant: &BTreeSet<Uid>) {
        self.lock_with_woken().awake.retain(|uid, activity| {
            let now = if dormant.contains(uid) { Activity::Calm } else { Activity::Woken };
            std::mem::replace(activity, now) == Activity::Woken || now == Activity::Woken
        });
    }

    /// Returns the result of the last scan of a Pod's files.
    pub(crate) fn disk_of(&self, uid: &Uid) -> Arc<DiskUse> {
        self.with(uid, |sandbox| sandbox.disk.clone()).flatten().unwrap_or_default()
    }

    /// Returns the Pods that are set up and match.
    pub(crate) fn select(&self, matches: impl Fn(&Sandbox) -> bool) -> BTreeSet<Uid> {
        self.lock().set_up.iter().filter(|(_, sandbox)| matches(sandbox)).map(|(uid, _)| uid.clone()).collect()
    }

    /// The pods that are set up.
    pub(crate) fn set_up(&self) -> Vec<(Uid, Arc<Pod>, IpPair)> {
        self.lock().set_up.iter().map(|(uid, s)| (uid.clone(), s.pod.clone(), s.ips)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_visited_until_two_scans_in_a_row_find_it_dormant() {
        let sandboxes = Sandboxes::default();
        let uid = Uid::new("web");
        sandboxes.lock().awake.insert(uid.clone(), Activity::Woken);
        for (is_dormant, is_visited) in [(false, true), (true, true), (false, true), (true, true), (true, false)] {
            sandboxes.rest(&is_dormant.then(|| uid.clone()).into_iter().collect());
            assert_eq!(sandboxes.lock().awake.contains_key(&uid), is_visited);
        }
    }

    #[test]
    fn only_what_nobody_can_have_begun_with_has_left_nothing() {
        let sandboxes = Sandboxes::default();
        let [before, new, unknown] = ["before", "new", "unknown"].map(Uid::new);
        sandboxes.inherit([before.clone()].into());
        for uid in [&before, &new] {
            sandboxes.put_object(uid, &Arc::default());
        }
        let may_have_run = || [&before, &new, &unknown].map(|uid| sandboxes.may_have_run(uid, "c"));
        assert_eq!(may_have_run(), [true, false, true]);
        sandboxes.lock().known.get_mut(&new).unwrap().attempts.insert("c".into(), 0);
        assert_eq!(may_have_run(), [true, true, true]);
    }
}
