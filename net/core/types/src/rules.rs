//! Rules for retrying requests and for ejecting failing endpoints.

use std::ops::RangeInclusive;

/// Default delay before the first retry. The delay doubles with each further retry.
pub const BACKOFF_MS: u64 = 25;
/// Maximum number of retries of one request that a rule may configure.
pub const RETRIES_MAX: u32 = 10;

/// Conditions and limits for retrying a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryRule {
    /// Retry responses with these statuses.
    pub statuses: Vec<RangeInclusive<u16>>,
    /// Retry after a broken connection.
    pub after_break: bool,
    /// Retry after a timeout.
    pub after_silence: bool,
    /// Maximum number of retries.
    pub retries_max: u32,
    /// The delay before the first retry.
    pub backoff_ms: u64,
    /// Timeout of one attempt.
    pub attempt_ms: Option<u64>,
    /// No retry starts after this time.
    pub total_ms: Option<u64>,
}

impl Default for RetryRule {
    fn default() -> Self {
        Self {
            statuses: Vec::new(),
            after_break: false,
            after_silence: false,
            retries_max: 1,
            backoff_ms: BACKOFF_MS,
            attempt_ms: None,
            total_ms: None,
        }
    }
}

/// Threshold and duration for ejecting a failing endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EjectionRule {
    /// Consecutive failures that eject the endpoint.
    pub failures_max: u32,
    /// Duration of the first ejection.
    pub penalty_min_ms: u64,
    /// The duration doubles up to this limit while the endpoint keeps failing.
    pub penalty_max_ms: u64,
}

impl Default for EjectionRule {
    /// Linkerd's defaults.
    fn default() -> Self {
        Self { failures_max: 7, penalty_min_ms: 1_000, penalty_max_ms: 60_000 }
    }
}
