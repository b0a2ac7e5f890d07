//! Outlier detection: ejects an endpoint that keeps failing, and readmits it through one trial request at a time.

use dhow_net_types::EjectionRule;
use dhow_types::Time;

/// What a node has seen of an endpoint's calls.
///
/// `In` → `Out` after too many failures in a row. `Out` → `Trial` by the first call after the penalty. `Trial` → `In` by a
/// success, → `Out` for twice as long by a failure, and another trial if nothing is heard of the first for as long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    In { failures: u32 },
    Out { until: Time, penalty_ms: u64 },
    Trial { until: Time, penalty_ms: u64 },
}

impl Default for Health {
    fn default() -> Self {
        Self::In { failures: 0 }
    }
}

impl Health {
    /// Until when the endpoint is left out; `None` if it is not.
    pub(crate) fn out_until(&self) -> Option<Time> {
        match self {
            Self::In { .. } => None,
            Self::Out { until, .. } | Self::Trial { until, .. } => Some(*until),
        }
    }

    /// A call has failed. `may_eject` says whether enough other endpoints are left; without them it stays.
    pub(crate) fn fail(&mut self, rule: &EjectionRule, now: Time, may_eject: impl Fn() -> bool) {
        let penalty_ms = match *self {
            Self::In { failures } if failures + 1 < rule.failures_max => {
                *self = Self::In { failures: failures + 1 };
                return;
            }
            Self::In { .. } if !may_eject() => return,
            Self::In { .. } => rule.penalty_min_ms,
            // A call that was on its way before says nothing new.
            Self::Out { .. } => return,
            Self::Trial { penalty_ms, .. } => penalty_ms.saturating_mul(2),
        };
        let penalty_ms = penalty_ms.min(rule.penalty_max_ms);
        *self = Self::Out { until: now + penalty_ms, penalty_ms };
    }

    /// A call has succeeded.
    pub(crate) fn succeed(&mut self) {
        *self = Self::default();
    }

    /// A call goes to the endpoint. If its penalty is over, this is the one that tries it.
    pub(crate) fn call(&mut self, now: Time) {
        if let Self::Out { until, penalty_ms } | Self::Trial { until, penalty_ms } = *self
            && until <= now
        {
            *self = Self::Trial { until: now + penalty_ms, penalty_ms };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_goes_and_comes_back() {
        let rule = EjectionRule { failures_max: 3, penalty_min_ms: 10, penalty_max_ms: 35 };
        let out = |until| Some(Time::from_ms(until));
        // What happens, when, and until when the endpoint is left out then.
        let mut health = Health::default();
        for (at, event, expected) in [
            (0, "fail", None),
            (0, "fail", None),
            (0, "good", None),
            (1, "fail", None),
            (1, "fail", None),
            (1, "alone", None),
            (2, "fail", out(12)),
            (3, "fail", out(12)),
            (11, "call", out(12)),
            (12, "call", out(22)),
            (13, "call", out(22)),
            (15, "fail", out(35)),
            (35, "call", out(55)),
            (55, "call", out(75)),
            (56, "fail", out(91)),
            (91, "call", out(126)),
            (92, "fail", out(127)),
            (127, "call", out(162)),
            (130, "good", None),
            (131, "fail", None),
        ] {
            let now = Time::from_ms(at);
            match event {
                "fail" => health.fail(&rule, now, || true),
                "alone" => health.fail(&rule, now, || false),
                "call" => health.call(now),
                _ => health.succeed(),
            }
            assert_eq!(health.out_until(), expected, "{event} at {at}");
        }
    }
}
