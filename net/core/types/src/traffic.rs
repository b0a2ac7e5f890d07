//! The traffic policy of a Service, read from its annotations: retries, timeouts, endpoint ejection and a concurrency limit.
//! Names and defaults follow Linkerd where it has an equivalent.

use crate::rules::{EjectionRule, RETRIES_MAX, RetryRule};
use dhow_types::duration_ms;
use serde_json::Value;
use std::ops::RangeInclusive;

const RETRY_HTTP: &str = "retry.linkerd.io/http";
const RETRY_LIMIT: &str = "retry.linkerd.io/limit";
const RETRY_TIMEOUT: &str = "retry.linkerd.io/timeout";
const REQUEST_TIMEOUT: &str = "timeout.linkerd.io/request";
const ACCRUAL: &str = "balancer.linkerd.io/failure-accrual";
const ACCRUAL_FAILURES: &str = "balancer.linkerd.io/failure-accrual-consecutive-max-failures";
const ACCRUAL_MIN: &str = "balancer.linkerd.io/failure-accrual-consecutive-min-penalty";
const ACCRUAL_MAX: &str = "balancer.linkerd.io/failure-accrual-consecutive-max-penalty";
const REQUESTS: &str = "dhow.dev/max-requests";

/// The rules of one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficPolicy {
    /// Which requests are sent again.
    pub retry: Option<RetryRule>,
    /// How long a request may take, with all that is tried for it.
    pub request_ms: Option<u64>,
    /// Which endpoints are left out.
    pub ejection: Option<EjectionRule>,
    /// How many requests a node has under way for each port.
    pub requests_max: Option<u32>,
}

impl TrafficPolicy {
    /// From the tree of a Service, with a sentence for each annotation that is left out because it cannot be understood.
    pub fn read(service: &Value) -> (Self, Vec<String>) {
        let mut policy = Self::default();
        let mut faults = Vec::new();
        let mut retry = RetryRule::default();
        let mut ejection = EjectionRule::default();
        let mut retries = false;
        let mut ejects = false;
        let annotations = service.pointer("/metadata/annotations").and_then(Value::as_object);
        for (name, value) in annotations.into_iter().flatten() {
            let value = value.as_str().unwrap_or_default().trim();
            let expected = match name.as_str() {
                RETRY_HTTP => {
                    let statuses = statuses(value);
                    retries = statuses.is_some();
                    retry.statuses = statuses.unwrap_or_default();
                    (!retries).then_some("statuses such as `5xx`, `gateway-error` or `500,502-504`")
                }
                RETRY_LIMIT => number(value, RETRIES_MAX, &mut retry.retries_max).then_some("a number from 1 to 10"),
                RETRY_TIMEOUT => time(value, |ms| retry.attempt_ms = Some(ms)),
                REQUEST_TIMEOUT => time(value, |ms| policy.request_ms = Some(ms)),
                ACCRUAL => {
                    ejects = value == "consecutive";
                    (!ejects).then_some("`consecutive`")
                }
                ACCRUAL_FAILURES => number(value, u32::MAX, &mut ejection.failures_max).then_some("a positive integer"),
                ACCRUAL_MIN => time(value, |ms| ejection.penalty_min_ms = ms),
                ACCRUAL_MAX => time(value, |ms| ejection.penalty_max_ms = ms),
                REQUESTS => {
                    let mut most = 0;
                    let fault = number(value, u32::MAX, &mut most).then_some("a positive integer");
                    policy.requests_max = Some(most).filter(|most| *most > 0);
                    fault
                }
                _ => None,
            };
            faults
                .extend(expected.map(|expected| {
                    format!("metadata.annotations[{name}]: `{value}` is ignored; expected {expected}")
                }));
        }
        // What the client of a proxy would see of these.
        let covers = |status| retry.statuses.iter().any(|range| range.contains(&status));
        (retry.after_break, retry.after_silence) = (covers(502), covers(504));
        ejection.penalty_max_ms = ejection.penalty_max_ms.max(ejection.penalty_min_ms);
        policy.retry = retries.then_some(retry);
        policy.ejection = ejects.then_some(ejection);
        (policy, faults)
    }

    /// Whether it asks nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// `5xx`, `gateway-error`, a status or a range of them, with commas between.
fn statuses(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let status = |text: &str| text.parse::<u16>().ok().filter(|status| (100..600).contains(status));
    let one = |text: &str| match text {
        "5xx" => Some(500..=599),
        "gateway-error" => Some(502..=504),
        _ => {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(status(first)?..=status(last)?).filter(|range| !range.is_empty())
        }
    };
    text.split(',').map(|part| one(part.trim())).collect()
}

/// Returns whether the text is no such number.
fn number(text: &str, most: u32, into: &mut u32) -> bool {
    let found = text.parse().ok().filter(|number| (1..=most).contains(number));
    *into = found.unwrap_or(*into);
    found.is_none()
}

fn time(text: &str, set: impl FnOnce(u64)) -> Option<&'static str> {
    match duration_ms(text).filter(|ms| *ms > 0) {
        Some(ms) => set(ms),
        None => return Some("a duration such as `250ms` or `10s`"),
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn annotations_make_a_policy() {
        let retry = |statuses: &[RangeInclusive<u16>], at_gateway| RetryRule {
            statuses: statuses.to_vec(),
            after_break: at_gateway,
            after_silence: at_gateway,
            ..RetryRule::default()
        };
        let ejection = EjectionRule::default();
        let none = TrafficPolicy::default;
        for (annotations, expected) in [
            (json!({}), none()),
            (json!({"other/name": "x", RETRY_LIMIT: "2"}), none()),
            (
                json!({RETRY_HTTP: "5xx"}),
                TrafficPolicy { retry: Some(retry(&[RangeInclusive::new(500, 599)], true)), ..none() },
            ),
            (
                json!({RETRY_HTTP: "500, 429-430", RETRY_LIMIT: "3", RETRY_TIMEOUT: "300ms", REQUEST_TIMEOUT: "1m"}),
                TrafficPolicy {
                    retry: Some(RetryRule {
                        retries_max: 3,
                        attempt_ms: Some(300),
                        ..retry(&[500..=500, 429..=430], false)
                    }),
                    request_ms: Some(60_000),
                    ..none()
                },
            ),
            (json!({ACCRUAL: "consecutive"}), TrafficPolicy { ejection: Some(ejection), ..none() }),
            (
                json!({ACCRUAL: "consecutive", ACCRUAL_FAILURES: "2", ACCRUAL_MIN: "2m", REQUESTS: "9"}),
                TrafficPolicy {
                    ejection: Some(EjectionRule { failures_max: 2, penalty_min_ms: 120_000, penalty_max_ms: 120_000 }),
                    requests_max: Some(9),
                    ..none()
                },
            ),
        ] {
            let read = TrafficPolicy::read(&json!({"metadata": {"annotations": annotations}}));
            assert_eq!(read, (expected, vec![]), "{annotations}");
        }
    }

    #[test]
    fn invalid_annotations_are_ignored_and_reported() {
        for (name, value) in [
            (RETRY_HTTP, "errors"),
            (RETRY_HTTP, "504-502"),
            (RETRY_HTTP, "700"),
            (RETRY_LIMIT, "0"),
            (RETRY_LIMIT, "11"),
            (RETRY_TIMEOUT, "3"),
            (REQUEST_TIMEOUT, "0s"),
            (ACCRUAL, "none"),
            (ACCRUAL_MAX, "long"),
            (REQUESTS, "-1"),
        ] {
            let (policy, faults) = TrafficPolicy::read(&json!({"metadata": {"annotations": {name: value}}}));
            assert_eq!(policy, TrafficPolicy::default(), "{name}");
            let begin = format!("metadata.annotations[{name}]: `{value}` is ignored; expected ");
            assert!(faults.len() == 1 && faults[0].starts_with(&begin), "{faults:?}");
        }
    }
}
