//! Turns samples of a container's record of clients into rates.

use dhow_agent::rate::{Sample, Samples};
use dhow_runtime_contract::EntryPoint;
use dhow_switch::ClientReading;
use dhow_types::Time;

/// The load of a container in the last seconds. What is not measured is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientLoad {
    pub(crate) requests: Option<Load>,
    pub(crate) failed_per_s_milli: u64,
    pub(crate) abandoned_per_s_milli: u64,
    /// Connections that cannot be read as HTTP/1.
    pub(crate) opaque: Option<Load>,
    pub(crate) window_ms: u64,
}

/// Requests or connections, in thousandths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) per_s_milli: u64,
    pub(crate) at_a_time_milli: u64,
}

/// The last samples of each of the [`counters`].
#[derive(Clone)]
pub(super) struct ClientSamples([Samples; 6]);

impl ClientSamples {
    /// No client had come by then.
    pub(super) fn beginning(at: Time) -> Self {
        Self(std::array::from_fn(|_| Samples::since(at)))
    }

    pub(super) fn hold_until(&mut self, at: Time) {
        self.0.iter_mut().for_each(|samples| samples.hold_until(at));
    }

    pub(super) fn push(&mut self, at: Time, now: &ClientReading) {
        self.0.iter_mut().zip(counters(now)).for_each(|(samples, count)| samples.push(Sample { at, count }));
    }

    pub(super) fn load(&self, at: Time, entry: EntryPoint, now: &ClientReading) -> ClientLoad {
        let counts = counters(now);
        let [asked, failed, abandoned, busy, connected, open] =
            std::array::from_fn(|index| self.0[index].recent_rate(Sample { at, count: counts[index] }));
        let is_http = entry == EntryPoint::Http
            || now.outcomes.total() + now.abandoned > 0
            || now.opaque.is_some_and(|it| it.begun == 0);
        // A connection that has not spoken or been answered yet keeps its Pod, but asks for no further one.
        let is_held = now.silent > 0 || (!is_http && busy.per_s > 0);
        let at_a_time_milli = open.per_s.max(is_held.into());
        ClientLoad {
            requests: is_http.then_some(Load { per_s_milli: asked.per_s, at_a_time_milli: busy.per_s }),
            failed_per_s_milli: failed.per_s,
            abandoned_per_s_milli: abandoned.per_s,
            opaque: now.opaque.map(|_| Load { per_s_milli: connected.per_s, at_a_time_milli }),
            window_ms: asked.window_ms,
        }
    }
}

pub(super) fn has_had_clients(reading: &ClientReading) -> bool {
    counters(reading) != [0; 6]
}

/// Returns the counters in thousandths of an item or of a second.
fn counters(reading: &ClientReading) -> [u64; 6] {
    let requests = reading.requests;
    let opaque = reading.opaque.unwrap_or_default();
    let milli = |count: u64| count.saturating_mul(1000);
    let failed = reading.outcomes.failed;
    [
        milli(requests.begun),
        milli(failed),
        milli(reading.abandoned),
        requests.busy_us / 1000,
        milli(opaque.begun),
        opaque.busy_us / 1000,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_health::work::Outcomes;
    use dhow_switch::Demand;

    #[test]
    fn what_is_not_measured_is_absent() {
        // Responses, opaque connections if it listens, silent ones; requests a second, open connections.
        for (entry, succeeded, opaque, silent, expected) in [
            (EntryPoint::Http, 0, None, 0, (Some(0), None)),
            (EntryPoint::Command, 0, None, 0, (None, None)),
            (EntryPoint::Command, 0, Some(0), 0, (Some(0), Some(0))),
            (EntryPoint::Command, 0, Some(0), 9, (Some(0), Some(1))),
            (EntryPoint::Command, 0, Some(2), 0, (None, Some(2000))),
            (EntryPoint::Command, 3, Some(2), 0, (Some(3000), Some(2000))),
        ] {
            let demand = |begun| Demand { begun, busy_us: begun * 1_000_000 };
            let requests = demand(succeeded);
            let opaque = opaque.map(demand);
            let outcomes = Outcomes { succeeded, failed: 0 };
            let now = ClientReading { requests, outcomes, opaque, silent, ..ClientReading::default() };
            let load = ClientSamples::beginning(Time::from_secs(0)).load(Time::from_secs(1), entry, &now);
            let found = (load.requests.map(|it| it.per_s_milli), load.opaque.map(|it| it.at_a_time_milli));
            assert_eq!(found, expected, "{now:?}");
        }
    }
}
