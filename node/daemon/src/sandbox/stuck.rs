//! Tells the agent and a container's log when its program is stuck, and the agent when it goes on.

use dhow_agent::Degradation;
use dhow_agent::k8s::Pod;
use dhow_agent::stuck::{Observed, judge};
use dhow_engine::Container;
use dhow_health::stuck::Verdict;

/// The verdict on a container at its previous sample.
#[derive(Clone, Default)]
pub(super) struct StuckMeter(Option<Verdict>);

impl StuckMeter {
    /// Returns the verdict if it has changed.
    pub(super) fn sample(&mut self, pod: &Pod, name: &str, container: &Container) -> Option<Degradation> {
        let computation = container.computation();
        let verdict = computation.as_ref().and_then(|computation| {
            let clients = container.clients().read();
            let has_served = clients.opaque.is_some_and(|opaque| opaque.begun + clients.requests.begun > 0);
            judge(pod, name, Observed { cpu_ms: computation.cpu_ms, has_served })
        });
        if std::mem::replace(&mut self.0, verdict) == verdict {
            return None;
        }
        let computation = computation.filter(|_| verdict.is_some());
        if let Some(computation) = &computation {
            container.note(&format!("the program {computation}"));
        }
        Some(Degradation::Stuck { verdict, function: computation.and_then(|computation| computation.function) })
    }
}
