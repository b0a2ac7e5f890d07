//! Tells the agent whether a container listens, whether its requests are measured, and whether its clients wait for it.

use dhow_agent::Degradation;
use dhow_health::clients::{AbandonmentJudge, Doubt};
use dhow_health::work::Outcomes;
use dhow_switch::{ClientReading, PodNet};
use dhow_types::Time;

use crate::sandbox::listeners::open_ports;

/// The state of one run of a container at its previous sample.
#[derive(Clone, Default)]
pub(super) struct ClientMeter {
    /// The abandoned requests count as failed.
    requests: Outcomes,
    /// From the first request on.
    judge: Option<Box<AbandonmentJudge>>,
    told: Option<Doubt>,
    ports: Vec<u16>,
}

impl ClientMeter {
    pub(super) fn sample(&mut self, at: Time, clients: &ClientReading, net: &PodNet) -> Option<Degradation> {
        let requests = Outcomes { succeeded: clients.outcomes.total(), failed: clients.abandoned };
        let new = requests.minus(std::mem::replace(&mut self.requests, requests));
        if new.total() > 0 {
            let predecessors = || net.switch().abandonment(&net.workload()).minus(requests);
            self.judge.get_or_insert_with(|| Box::new(AbandonmentJudge::after(predecessors()))).add(at, new);
        }
        let verdict = match &self.judge {
            Some(judge) => judge.verdict(),
            None => clients.opaque.is_some_and(|it| it.begun > 0).then_some((Doubt::Unmeasured, 0)),
        };
        let doubt = verdict.map(|(doubt, _)| doubt);
        let has_changed = std::mem::replace(&mut self.told, doubt) != doubt;
        (has_changed || (doubt.is_some() && new.failed > 0)).then_some(Degradation::Unconfirmed { verdict })
    }

    /// Returns the Pod's open ports if they have changed.
    pub(super) fn take_ports(&mut self, net: &PodNet) -> Option<Vec<u16>> {
        let ports = open_ports(net);
        (ports != self.ports).then(|| {
            self.ports.clone_from(&ports);
            ports
        })
    }
}
