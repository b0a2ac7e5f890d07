//! Reports claimed volumes whose usage exceeds their capacity. By default the capacity is not enforced and no Pod is
//! evicted for it, but disk space was allocated by these sizes, so the Pod's owner should know.

use std::collections::BTreeSet;

use dhow_types::{Time, Uid};

use crate::eviction::{PodUse, binary};
use crate::{EventKind, PodEvent, PodRef};

/// Remembers of which volumes it has told: by pod, and by the volume's name in it.
#[derive(Clone, Debug, Default)]
pub struct VolumeHealth(BTreeSet<(Uid, String)>);

impl VolumeHealth {
    /// One round. A volume is told of once, until it has held less again.
    pub fn observe(&mut self, now: Time, pods: &[PodUse]) -> Vec<PodEvent> {
        let before = std::mem::take(&mut self.0);
        let mut events = Vec::new();
        for pod in pods {
            for (volume, used) in pod.claims.iter().filter(|(_, used)| used.bytes > used.capacity) {
                let key = (pod.uid(), volume.clone());
                if !before.contains(&key) {
                    events.push(event(now, pod, volume, used.capacity));
                }
                self.0.insert(key);
            }
        }
        events
    }
}

/// As a kubelet tells what a CSI driver says of a volume's health.
fn event(at: Time, pod: &PodUse, volume: &str, capacity: u64) -> PodEvent {
    let meta = &pod.pod.metadata;
    let namespace = meta.namespace.clone().unwrap_or_default();
    let name = meta.name.clone().unwrap_or_default();
    PodEvent {
        pod: PodRef { namespace, name, uid: pod.uid() },
        field: String::new(),
        kind: EventKind::Warning,
        reason: "VolumeConditionAbnormal",
        message: format!("Volume {volume}: usage exceeds its capacity of {}", binary(capacity)),
        at,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eviction::ClaimUse;
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    #[test]
    fn a_volume_is_told_of_once_until_it_has_held_less() {
        let mut overfull = VolumeHealth::default();
        let pod = |name: &str, mib: u64| {
            let pod = json!({"metadata": {"name": name, "namespace": "shop", "uid": name}});
            let used = ClaimUse { bytes: mib << 20, capacity: 10 << 20 };
            PodUse {
                pod: Arc::new(serde_json::from_value(pod).unwrap()),
                containers: BTreeMap::new(),
                volumes: BTreeMap::new(),
                claims: BTreeMap::from([("data".to_owned(), used)]),
            }
        };
        for (a, b, told) in
            [(10, 1, &[][..]), (11, 1, &["a"]), (12, 11, &["b"]), (12, 11, &[]), (10, 12, &[]), (11, 12, &["a"])]
        {
            let events = overfull.observe(Time::from_ms(0), &[pod("a", a), pod("b", b)]);
            let names: Vec<_> = events.iter().map(|event| event.pod.name.as_str()).collect();
            assert_eq!(names, told, "{a} {b}");
            for event in events {
                assert_eq!(event.message, "Volume data: usage exceeds its capacity of 10Mi");
            }
        }
        assert!(overfull.observe(Time::from_ms(0), &[]).is_empty());
        assert_eq!(overfull.observe(Time::from_ms(0), &[pod("a", 11)]).len(), 1, "a pod that was gone is a new one");
    }
}
