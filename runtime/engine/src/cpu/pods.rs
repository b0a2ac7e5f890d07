//! Pod-level limits (`spec.resources`) that the containers of a pod share.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use dhow_host::MemoryTally;
use dhow_runtime_contract::{MemoryInUse, PodLimits};
use dhow_types::Uid;
use parking_lot::Mutex;

use crate::cpu::limit::CpuLimit;
use crate::cpu::meter::clock_ns;

/// Usage counters of one Pod.
pub(crate) struct PodUsage {
    pub(crate) memory: Arc<MemoryTally>,
    /// Set when the Pod first has a CPU limit.
    pub(crate) cpu: OnceLock<CpuLimit>,
}

impl PodUsage {
    /// Changes the limits. Nothing changes if more memory is in use than they allow.
    pub(crate) fn resize(&self, limits: PodLimits) -> Result<(), MemoryInUse> {
        self.memory.set_limit(limits.memory)?;
        if limits.cpu_m.is_some() || self.cpu.get().is_some() {
            let limit_m = limits.cpu_m.unwrap_or(u32::MAX);
            self.cpu.get_or_init(|| CpuLimit::new(limit_m)).set(limit_m, clock_ns());
        }
        Ok(())
    }
}

/// The pods with such limits. Each is there from its first container that runs until its last one has ended.
#[derive(Default)]
pub(crate) struct Pods(Mutex<HashMap<Uid, Weak<PodUsage>>>);

impl Pods {
    /// What a container of this pod draws on beside its own; nothing if the pod has no limits.
    pub(crate) fn open(&self, uid: &Uid, limits: PodLimits) -> Option<Arc<PodUsage>> {
        if limits == PodLimits::default() {
            return None;
        }
        let mut pods = self.0.lock();
        if let Some(pod) = pods.get(uid).and_then(Weak::upgrade) {
            // The Pod may have been resized. If its running containers use too much, their own resize is retried.
            let _retried = pod.resize(limits);
            return Some(pod);
        }
        // Only when it would grow, so that a start costs the same however many there are.
        if pods.len() == pods.capacity() {
            pods.retain(|_, pod| pod.strong_count() > 0);
            // Otherwise a table that stays nearly full would be swept at every start.
            let room = pods.len() / 2;
            pods.reserve(room);
        }
        let cpu = limits.cpu_m.map(CpuLimit::new).map(OnceLock::from).unwrap_or_default();
        let pod = Arc::new(PodUsage { memory: Arc::new(MemoryTally::new(limits.memory)), cpu });
        pods.insert(uid.clone(), Arc::downgrade(&pod));
        Some(pod)
    }
}
