//! Repeats the last success of an idle handler's HTTP probe, instead of starting an instance for it.
//!
//! A new instance that uses no volume, network or service can depend only on its own container and the time. While nothing
//! else happens in that container, asking again soon would give the same answer.

use std::time::{Duration, Instant};

use dhow_agent::ProbeKind;
use dhow_engine::RequestCounts;

/// The lifetime of a cached success. The handler is then probed again.
const REPEAT_MAX: Duration = Duration::from_secs(120);

/// The last successes of one container's probes.
#[derive(Clone, Default)]
pub(crate) struct Successes(Vec<Success>);

/// A probe that the container's own handler has answered, and the state just before it was sent.
#[derive(Clone, Copy)]
pub(crate) struct Success {
    pub(crate) kind: ProbeKind,
    pub(crate) counts: RequestCounts,
    pub(crate) at: Instant,
}

impl Successes {
    /// Whether the last success still holds: all requests since, including its own, were self-contained. One that does not
    /// is forgotten.
    pub(crate) fn repeat(&mut self, kind: ProbeKind, counts: RequestCounts, now: Instant) -> bool {
        self.0.retain(|last| {
            let is_unchanged =
                counts.others == last.counts.others && counts.self_contained > last.counts.self_contained;
            last.kind != kind || (is_unchanged && now < last.at + REPEAT_MAX)
        });
        self.0.iter().any(|last| last.kind == kind)
    }

    pub(crate) fn add(&mut self, success: Success) {
        self.0.reserve_exact(1);
        self.0.push(success);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_is_repeated_for_a_while_if_nothing_else_has_happened() {
        let at = Instant::now();
        let counts = |self_contained, others| RequestCounts { self_contained, others };
        for (kind, now, seconds, expected) in [
            (ProbeKind::Liveness, counts(4, 7), 119, true),
            (ProbeKind::Liveness, counts(4, 7), 120, false),
            (ProbeKind::Readiness, counts(4, 7), 10, false),
            (ProbeKind::Liveness, counts(4, 8), 10, false),
            (ProbeKind::Liveness, counts(3, 7), 10, false),
        ] {
            let mut successes = Successes::default();
            successes.add(Success { kind: ProbeKind::Liveness, counts: counts(3, 7), at });
            assert_eq!(successes.repeat(kind, now, at + Duration::from_secs(seconds)), expected, "{now:?} {seconds}");
            let is_kept = successes.repeat(ProbeKind::Liveness, counts(4, 7), at);
            assert_eq!(is_kept, expected || kind != ProbeKind::Liveness);
        }
    }
}
