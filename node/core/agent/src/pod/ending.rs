//! Ends a Pod: stops its containers, removes its sandbox and deletes its object.

use dhow_types::Time;

use super::{Deletion, EVICTED, Ending, GONE_GRACE_MS, GRACE_DEFAULT_S, PodRun, Sandbox};
use crate::container::{ContainerRole, ContainerRun};
use crate::message::{Keep, Out, ProbeKind, Written};

impl PodRun {
    pub(super) fn wind_down(&mut self, ending: Ending, now: Time, out: &mut Vec<Out>) {
        let grace_ms = self.grace_ms(ending);
        self.halt_all(grace_ms, now, out);
        self.containers.iter_mut().for_each(ContainerRun::give_up);
        if ending == Ending::Over && self.inits().next().is_none_or(|_| self.initialized) {
            let mains = self.containers.iter_mut().filter(|container| container.part == ContainerRole::Main);
            if mains.map(|container| container.never_ran(now)).fold(false, |news, new| news | new) {
                self.report.touch(now);
            }
        }
        // A terminating container can still become unready, which stops its new requests.
        for at in 0..self.containers.len() {
            if self.containers[at].running() {
                self.ask_probes(at, |kind| kind == ProbeKind::Readiness, now, out);
            }
        }
        if self.busy() || self.sandbox == Sandbox::SettingUp {
            return;
        }
        match ending {
            Ending::Over if self.was_evicted() => self.tear_down(Keep::Nothing, out),
            Ending::Over => {
                if self.sandbox == Sandbox::Ready {
                    self.tear_down(Keep::Logs, out);
                }
            }
            Ending::Gone => self.tear_down(Keep::Nothing, out),
            // The last status is written first, so that clients can read the exit code.
            Ending::Deleted if self.waiting() => self.report.expedite(now),
            Ending::Deleted if self.sandbox == Sandbox::Removed(Keep::Nothing) => self.delete(now, out),
            Ending::Deleted => self.tear_down(Keep::Nothing, out),
        }
    }

    fn was_evicted(&self) -> bool {
        let stored = || self.pod.status.as_ref().filter(|_| self.archived)?.reason.as_deref();
        self.failure.as_ref().map(|failure| failure.reason).or_else(stored) == Some(EVICTED)
    }

    pub(super) fn grace_ms(&self, ending: Ending) -> u64 {
        self.own_grace_ms(ending).min(self.shutdown_grace_ms.unwrap_or(u64::MAX))
    }

    fn own_grace_ms(&self, ending: Ending) -> u64 {
        let seconds = match ending {
            Ending::Gone => return GONE_GRACE_MS,
            Ending::Deleted => self.pod.metadata.deletion_grace_period_seconds,
            Ending::Over => match self.failure.as_ref().and_then(|failure| failure.grace_ms) {
                Some(grace_ms) => return grace_ms,
                None => None,
            },
        };
        let seconds = seconds.or_else(|| self.spec()?.termination_grace_period_seconds).unwrap_or(GRACE_DEFAULT_S);
        u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
    }

    fn tear_down(&mut self, keep: Keep, out: &mut Vec<Out>) {
        let wanted = match self.sandbox {
            Sandbox::Absent { .. } | Sandbox::Ready => true,
            Sandbox::Removed(kept) => kept != keep,
            Sandbox::SettingUp | Sandbox::Removing(_) => false,
        };
        if wanted {
            self.sandbox = Sandbox::Removing(keep);
            out.push(Out::TearDown { pod: self.reference(), keep });
        }
    }

    fn delete(&mut self, now: Time, out: &mut Vec<Out>) {
        if let Deletion::Open { until } = self.deletion
            && self.due(until, now)
        {
            self.deletion = Deletion::Requested;
            out.push(Out::DeletePod(self.reference()));
        }
    }

    pub(super) fn deleted(&mut self, now: Time, outcome: Written) {
        self.deletion = match outcome {
            // The watch tells when it is really gone: finalizers may keep it.
            Written::Ok => Deletion::Done,
            Written::Gone => {
                self.gone = true;
                Deletion::Done
            }
            Written::Retry => Deletion::Open { until: Some(now + self.delete_backoff.fail(now)) },
        };
    }
}
