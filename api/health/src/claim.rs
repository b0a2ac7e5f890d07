//! The usage of a claim: when its node reports it, how the claim records it, and what it means.

use crate::Health;
use dhow_api::quantity::Quantity;
use dhow_api::{Tree, meta};
use dhow_types::Time;
use serde::{Deserialize, Serialize};

/// The annotation of a PersistentVolumeClaim that holds a [`Usage`].
pub const ANNOTATION: &str = "dhow.dev/usage";
/// A claim counts as refusing writes for this long after the last report that says so.
pub const REFUSAL_MS: u64 = 3 * 60_000;
/// The interval at which a node repeats such a report.
pub const REPEAT_MS: u64 = 2 * 60_000;

const NEARLY_FULL_PERCENT: u64 = 85;
/// Usage is reported again once it has changed by this share of the size.
const STEP_PERCENT: u64 = 2;

/// The usage of a volume, as its node has measured it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Measurement {
    pub bytes: u64,
    /// The size, if it is enforced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Whether a write was refused, and no room has been made since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refused: bool,
    /// Whether the node's disk refused it, and not the claim's size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
    /// Whether the volume has had a directory, which is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing: bool,
}

impl Measurement {
    /// Checks whether this differs enough from the last report about a volume of `size` bytes to be reported.
    pub fn is_news(self, reported: Self, size: u64) -> bool {
        // An empty claim of a terabyte would otherwise show its first gigabytes as nothing.
        let step = (size / 100 * STEP_PERCENT).min(reported.bytes.max(1 << 20) / 2);
        Self { bytes: reported.bytes, ..self } != reported
            || self.bytes.abs_diff(reported.bytes) > step
            || is_at_risk(self.bytes, self.limit, size) != is_at_risk(reported.bytes, reported.limit, size)
    }
}

/// An enforced size is about to refuse writes. Beyond any other, the volume takes space that was not set aside for it.
fn is_at_risk(bytes: u64, limit: Option<u64>, size: u64) -> bool {
    if limit.is_some() { bytes >= size / 100 * NEARLY_FULL_PERCENT } else { bytes > size }
}

/// The value of [`ANNOTATION`]. Its times are by the control node's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    full_since: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused_at: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing: bool,
}

impl Usage {
    /// Reads the annotation of a claim. An invalid one counts as missing.
    pub fn of(claim: &Tree) -> Option<Self> {
        serde_json::from_str(meta::annotation(claim, ANNOTATION)?).ok()
    }

    /// Writes a node's report into a claim.
    pub fn record(claim: &mut Tree, measured: Measurement, now: Time) {
        let Measurement { bytes, limit, refused, disk_full, missing } = measured;
        let refused_at = refused.then(|| now.to_rfc3339());
        let earlier = Self::of(claim).filter(|_| refused).and_then(|usage| usage.full_since);
        let full_since = earlier.or_else(|| refused_at.clone());
        let usage = Self { bytes, limit, full_since, refused_at, disk_full, missing };
        meta::set_annotation(claim, ANNOTATION, &serde_json::to_string(&usage).expect("all keys are strings"));
    }

    pub fn full_since(&self) -> Option<Time> {
        Time::parse(self.full_since.as_ref()?).ok()
    }

    /// Judges the usage against the claim's present size, which may have grown since the report.
    pub fn health(&self, size: u64, now: Time) -> Health {
        let refused_at = self.refused_at.as_ref().and_then(|time| Time::parse(time).ok());
        if refused_at.is_some_and(|at| now.ms_since(at) < REFUSAL_MS) && (self.disk_full || self.limit >= Some(size)) {
            Health::Failing
        } else if is_at_risk(self.bytes, self.limit, size) {
            Health::Degraded
        } else {
            Health::Good
        }
    }
}

/// Returns the size of a bound claim in bytes.
pub fn size_of(claim: &Tree) -> Option<u64> {
    u64::try_from(Quantity::parse(meta::text(claim, "status.capacity.storage")).ok()?.value()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const SIZE: u64 = 100 << 20;

    fn measured(percent: u64, is_enforced: bool, refused: bool) -> Measurement {
        Measurement { bytes: percent << 20, limit: is_enforced.then_some(SIZE), refused, ..Measurement::default() }
    }

    #[test]
    fn a_claim_warns_before_it_is_full_and_fails_while_it_refuses_writes() {
        for (report, size, age_s, expected) in [
            (measured(84, true, false), SIZE, 0, Health::Good),
            (measured(86, true, false), SIZE, 0, Health::Degraded),
            (measured(99, false, false), SIZE, 0, Health::Good),
            (measured(101, false, false), SIZE, 0, Health::Degraded),
            (measured(60, true, true), SIZE, 0, Health::Failing),
            (measured(100, true, true), SIZE, 180, Health::Degraded),
            (measured(100, true, true), 2 * SIZE, 0, Health::Good),
            (Measurement { disk_full: true, ..measured(1, false, true) }, SIZE, 0, Health::Failing),
            (Measurement { disk_full: true, ..measured(1, false, true) }, SIZE, 180, Health::Good),
        ] {
            let mut claim = json!({});
            Usage::record(&mut claim, report, Time::from_secs(0));
            assert_eq!(Usage::of(&claim).unwrap().health(size, Time::from_secs(age_s)), expected, "{claim}");
        }
    }

    #[test]
    fn a_refusal_keeps_its_start_until_it_ends() {
        let mut claim = json!({});
        for (second, refused, since) in [(1, true, Some(1)), (2, true, Some(1)), (3, false, None), (4, true, Some(4))] {
            Usage::record(&mut claim, measured(100, true, refused), Time::from_secs(second));
            assert_eq!(Usage::of(&claim).unwrap().full_since(), since.map(Time::from_secs));
        }
    }

    #[test]
    fn small_changes_are_not_reported() {
        for (before, after, refused, expected) in [
            (50, 51, false, false),
            (50, 53, false, true),
            (84, 85, false, true),
            (0, 1, false, true),
            (99, 99, true, true),
        ] {
            let is_news = measured(after, true, refused).is_news(measured(before, true, false), SIZE);
            assert_eq!(is_news, expected, "{before} {after}");
        }
    }
}
