//! The node's state for each Pod: its network attachment, volumes and running containers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_engine::Container;
use dhow_image::Image;
use dhow_switch::{HostPorts, PodNet};
use dhow_types::{IpPair, Uid};
use parking_lot::{Mutex, MutexGuard};

use crate::hardware::Allocation;
use crate::kubelet::usage::LivePod;
use crate::small_map::SmallMap;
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
    pub(crate) images: SmallMap<Arc<str>, Image>,
    /// What runs.
    pub(crate) running: SmallMap<Arc<str>, RunningContainer>,
}

/// A running container.
#[derive(Clone)]
pub(crate) struct RunningContainer {
    pub(crate) attempt: u32,
    pub(crate) container: Container,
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
}

#[derive(Default)]
struct Inner {
    set_up: BTreeMap<Uid, Sandbox>,
    known: BTreeMap<Uid, Known>,
    /// By namespace and name, the pod that is to be found under it: the youngest.
    names: BTreeMap<(String, String), Uid>,
    /// Pods that were there before this agent: one before it may have begun with them.
    inherited: BTreeSet<Uid>,
}

impl Sandboxes {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// These pods were there before this agent.
    pub(crate) fn inherit(&self, pods: BTreeSet<Uid>) {
        self.lock().inherited = pods;
    }

    /// Whether a container may have been started before, by this agent or another one.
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
        self.lock().set_up.insert(uid, sandbox);
    }

    /// A pod is torn down.
    pub(crate) fn remove(&self, uid: &Uid) -> Option<Sandbox> {
        self.lock().set_up.remove(uid)
    }

    /// Forgets everything; gives the pods that were set up.
    pub(crate) fn clear(&self) -> Vec<Uid> {
        let mut inner = self.lock();
        inner.known.clear();
        inner.names.clear();
        std::mem::take(&mut inner.set_up).into_keys().collect()
    }

    /// Whether a pod that is set up has this directory among its volumes.
    pub(crate) fn uses(&self, dir: &Path) -> bool {
        self.lock().set_up.values().any(|sandbox| sandbox.volumes.places.values().any(|volume| volume.path() == dir))
    }

    /// Looks at a pod that is set up.
    pub(crate) fn with<R>(&self, uid: &Uid, look: impl FnOnce(&mut Sandbox) -> R) -> Option<R> {
        self.lock().set_up.get_mut(uid).map(look)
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
    }

    /// A running container.
    pub(crate) fn running(&self, uid: &Uid, container: &str) -> Option<RunningContainer> {
        self.with(uid, |sandbox| sandbox.running.get(container).cloned()).flatten()
    }

    /// The digests of what pods of this node have of the images.
    pub(crate) fn images(&self) -> BTreeSet<String> {
        let inner = self.lock();
        let of_pod = |sandbox: &Sandbox| -> Vec<String> {
            sandbox.images.values().chain(&sandbox.volumes.images).flat_map(Image::digests).cloned().collect()
        };
        inner.set_up.values().flat_map(of_pod).collect()
    }

    /// The pods that are set up, and what runs in them.
    pub(crate) fn live(&self) -> Vec<LivePod> {
        let inner = self.lock();
        let live = inner.set_up.iter().map(|(uid, sandbox)| LivePod {
            uid: uid.clone(),
            pod: sandbox.pod.clone(),
            traffic: sandbox.net.traffic(),
            running: sandbox.running.iter().map(|(name, running)| (name.clone(), running.clone())).collect(),
            volumes: sandbox.volumes.clone(),
        });
        live.collect()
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
