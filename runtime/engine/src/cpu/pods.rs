//! Pod-level limits (`spec.resources`) that the containers of a pod share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use dhow_host::MemoryTally;
use dhow_runtime_contract::PodLimits;
use dhow_types::Uid;
use parking_lot::Mutex;

use crate::cpu::limit::CpuLimit;

/// Usage counters of one Pod.
pub(crate) struct PodUsage {
    pub(crate) memory: Arc<MemoryTally>,
    pub(crate) cpu: Option<CpuLimit>,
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
            return Some(pod);
        }
        // Only when it would grow, so that a start costs the same however many there are.
        if pods.len() == pods.capacity() {
            pods.retain(|_, pod| pod.strong_count() > 0);
        }
        let (memory, cpu) = (Arc::new(MemoryTally::new(limits.memory)), limits.cpu_m.map(CpuLimit::new));
        let pod = Arc::new(PodUsage { memory, cpu });
        pods.insert(uid.clone(), Arc::downgrade(&pod));
        Some(pod)
    }
}
