//! Keeps the reasons for which a Pod's node cannot confirm that clients are served.

use dhow_health::clients::Doubt;
use dhow_health::start::STEP_MS;
use dhow_health::work::EXPIRY_MS;
use dhow_types::Time;

use super::PodRun;
use crate::container::{ContainerRun, OpenedPort};
use crate::k8s::{Container, Probe};
use crate::message::ContainerRef;
use crate::spec::tcp_ports;
use crate::status::ConditionReason;

/// The change of the share of abandoned requests, in percentage points, that is worth a write.
const SHARE_CHANGE_MIN: u64 = 25;

/// The verdict on the requests of a running container.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientDoubt {
    doubt: Doubt,
    abandoned_percent: u64,
    confirmed_at: Time,
}

impl ClientDoubt {
    fn has_expired(&self, now: Time) -> bool {
        self.doubt != Doubt::Unmeasured && now.ms_since(self.confirmed_at) >= EXPIRY_MS
    }
}

impl ContainerRun {
    /// Returns the time from which its present attempt is known to have listened on a declared port.
    pub(super) fn listening_since(&self, port: u16) -> Option<Time> {
        self.listened.iter().find(|it| it.port == port && self.attempt == Some(it.attempt)).map(|it| it.since)
    }
}

impl PodRun {
    /// Notes the ports on which the Pod listens. This may come before the container's start is reported.
    pub(super) fn note_listeners(&mut self, now: Time, at: &ContainerRef, attempt: u32, ports: &[u16]) {
        let Some(at) = self.find(at, |_| true) else { return };
        let before = self.missing_ports(&self.containers[at]);
        let container = &mut self.containers[at];
        container.listened.retain(|known| known.attempt >= attempt);
        for port in container.spec(&self.pod).into_iter().flat_map(tcp_ports).filter(|port| ports.contains(port)) {
            if container.listened.iter().all(|known| known.port != port) {
                container.listened.push(OpenedPort { attempt, port, since: now });
            }
        }
        if self.missing_ports(&self.containers[at]) != before {
            self.report.touch(now);
        }
    }

    /// Notes that clients want a port which a starting container has not opened yet.
    pub(super) fn await_port(&mut self, now: Time, at: usize, port: u16) {
        let before = self.missing_ports(&self.containers[at]);
        self.containers[at].awaited_port = Some(port);
        if self.missing_ports(&self.containers[at]) != before {
            self.report.touch(now);
        }
    }

    pub(super) fn note_doubt(&mut self, now: Time, at: usize, verdict: Option<(Doubt, u64)>) {
        let known = &mut self.containers[at].doubt;
        if let (Some(known), Some((doubt, percent))) = (known.as_mut(), verdict)
            && known.doubt == doubt
            && known.abandoned_percent.abs_diff(percent) < SHARE_CHANGE_MIN
        {
            known.confirmed_at = now;
        } else if known.is_some() || verdict.is_some() {
            let new =
                |(doubt, abandoned_percent)| Box::new(ClientDoubt { doubt, abandoned_percent, confirmed_at: now });
            *known = verdict.map(new);
            self.report.touch(now);
        }
    }

    /// Ends the verdicts on runs that are over, and those that no recent request has confirmed.
    pub(super) fn expire_doubts(&mut self, now: Time) {
        // After the time for a start, refusals count as failed work. A port that few clients want holds nothing up.
        let start_ends = self.serving_since.map(|since| since + STEP_MS);
        if self.containers.iter().any(|it| it.awaited_port.is_some()) && self.due(start_ends, now) {
            self.containers.iter_mut().for_each(|it| it.awaited_port = None);
            self.report.touch(now);
        }
        for container in &mut self.containers {
            let exists = container.exists();
            if container.doubt.take_if(|doubt| !exists || doubt.has_expired(now)).is_some() {
                self.report.touch(now);
            }
        }
    }

    /// Checks whether a verdict will expire unless it is confirmed.
    pub(super) fn has_expiring_doubt(&self) -> bool {
        self.containers.iter().flat_map(|it| &it.doubt).any(|it| it.doubt != Doubt::Unmeasured)
    }

    /// Returns the greatest doubt about any container.
    pub(crate) fn doubt(&self) -> Option<ConditionReason> {
        let of = |container: &ContainerRun| match self.missing_ports(container).is_empty() {
            false => Some((Doubt::NotListening, 0)),
            true => container.doubt.as_ref().map(|it| (it.doubt, it.abandoned_percent)),
        };
        let ((doubt, percent), container) =
            self.serving().filter_map(|it| Some((of(it)?, it))).max_by_key(|it| it.0)?;
        let name = &container.name;
        let abandoned =
            || format!("Clients of container {name} abandon about {}% of their requests", (percent + 5) / 10 * 10);
        let message = match doubt {
            Doubt::Unmeasured => format!("No connection to container {name} has been plain HTTP/1"),
            Doubt::RequestsAbandoned => abandoned(),
            Doubt::ClientsGiveUp => format!("{}, although the workload used to answer in time", abandoned()),
            Doubt::NotListening => {
                let ports: Vec<_> = self.missing_ports(container).iter().map(u16::to_string).collect();
                format!("Container {name} does not listen on port {} yet", ports.join(" or "))
            }
        };
        Some(ConditionReason { reason: doubt.reason(), message })
    }

    /// Returns the ports that a ready container should have opened, unless a probe connects to it: all that it declares
    /// if it has opened none, and else the one that clients wait for. Manifests often declare ports that are never used.
    fn missing_ports(&self, container: &ContainerRun) -> Vec<u16> {
        let connects = |probe: &Probe| probe.exec.is_none();
        let is_probed =
            |spec: &Container| spec.readiness_probe.iter().chain(&spec.startup_probe).any(|it| connects(it));
        let Some(spec) = container.spec(&self.pod).filter(|spec| container.ready() && !is_probed(spec)) else {
            return Vec::new();
        };
        let is_missing = |port: &u16| container.listening_since(*port).is_none();
        if tcp_ports(spec).all(|port| is_missing(&port)) {
            return tcp_ports(spec).collect();
        }
        container.awaited_port.into_iter().filter(is_missing).collect()
    }
}
