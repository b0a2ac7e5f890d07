//! Remembers why a handler failed. Its container keeps running, so no termination message says so.

use dhow_health::phrase::split_backtrace;
use dhow_runtime_contract::{FaultReason, RequestFault};
use dhow_types::Time;

/// What the Pod's status gets of the reason why a request failed; the log has all of it.
const LINE_BYTES_MAX: usize = 256;
/// What is kept of a report with its backtrace: as much as a termination message.
const REPORT_BYTES_MAX: usize = 4096;

/// A failure of a handler, in full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultReport {
    /// The kind of failure.
    pub reason: FaultReason,
    /// When it happened.
    pub time: Time,
    /// The text before the backtrace.
    pub message: String,
    /// The frames of a trap, innermost first.
    pub stack: Vec<String>,
}

pub(super) struct Faults {
    pub(super) last: RequestFault,
    /// The last failure with a backtrace, if there was one, because timeouts and refusals often follow from a trap.
    pub(super) report: FaultReport,
}

impl Faults {
    pub(super) fn after(earlier: Option<FaultReport>, reason: FaultReason, why: &str, time: Time) -> Self {
        let why = &why[..why.floor_char_boundary(REPORT_BYTES_MAX)];
        let (message, frames) = split_backtrace(why);
        let report =
            earlier.filter(|earlier| frames.is_empty() && !earlier.stack.is_empty()).unwrap_or_else(|| FaultReport {
                reason,
                time,
                message: message.to_owned(),
                stack: frames.into_iter().map(str::to_owned).collect(),
            });
        let line = why.lines().next().unwrap_or_default();
        Self {
            last: RequestFault { reason, message: line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned() },
            report,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trap_outlasts_later_failures_without_a_backtrace() {
        let mut report = None;
        for (why, last, message, stack) in [
            ("late", "late", "late", ""),
            ("one\nwasm backtrace:\n  0: a::b\n  1: main", "one", "one", "a::b main"),
            ("late", "late", "one", "a::b main"),
            ("two\nwasm backtrace:\n  0: c", "two", "two", "c"),
        ] {
            let faults = Faults::after(report, FaultReason::Trapped, why, Time::default());
            assert_eq!((&*faults.last.message, &*faults.report.message), (last, message));
            assert_eq!(faults.report.stack.join(" "), stack);
            report = Some(faults.report);
        }
    }
}
