//! The wall clock, for crates that do I/O. Pure crates take the time as an argument.

use dhow_types::Time;
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the current time, or the Unix epoch if the clock is set before it.
pub fn now() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time::from_ms(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
