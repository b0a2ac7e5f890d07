//! CronJob schedules.
//!
//! The input has three lines: a schedule, a time zone and an RFC 3339 time.

use dhow_api::cron::{Schedule, Zone};
use dhow_types::Time;

use crate::Outcome;

/// Checks that the next run is in the future, and that the search finds the same run from any earlier start.
pub fn run(input: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(input);
    let [schedule, zone, after] = text.lines().collect::<Vec<_>>()[..] else { return Outcome::Rejected };
    let is_interval = schedule.trim().starts_with("@every");
    let (Ok(schedule), Some(zone), Ok(after)) = (Schedule::parse(schedule), Zone::named(zone), Time::parse(after))
    else {
        return Outcome::Rejected;
    };
    let Some(next) = schedule.next(after, &zone) else { return Outcome::Parsed };
    assert!(next > after, "the run after {after} is at {}", zone.format(next));
    if !is_interval {
        for start in [after + next.ms_since(after) / 2, next - 1] {
            assert_eq!(schedule.next(start, &zone), Some(next), "the searches from {after} and {start} differ");
        }
    }
    Outcome::Parsed
}
