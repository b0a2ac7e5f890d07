//! Accessors for the components of timestamps and durations.

use super::Row;
use crate::value::Value;
use crate::{Error, no_overload};
use jiff::ZonedDateTime;

const OF_MOMENTS: &[&str] = &[".timestamp -> int", ".timestamp, string -> int"];
const OF_BOTH: &[&str] = &[".timestamp -> int", ".timestamp, string -> int", ".duration -> int"];

pub(super) const ROWS: &[Row] = &[
    ("getFullYear", OF_MOMENTS, |args, _| part(args, |at| at.year().into(), None)),
    ("getMonth", OF_MOMENTS, |args, _| part(args, |at| i64::from(at.month()) - 1, None)),
    ("getDayOfYear", OF_MOMENTS, |args, _| part(args, |at| i64::from(at.day_of_year()) - 1, None)),
    ("getDayOfMonth", OF_MOMENTS, |args, _| part(args, |at| i64::from(at.day()) - 1, None)),
    ("getDate", OF_MOMENTS, |args, _| part(args, |at| at.day().into(), None)),
    ("getDayOfWeek", OF_MOMENTS, |args, _| part(args, |at| at.weekday().to_sunday_zero_offset().into(), None)),
    ("getHours", OF_BOTH, |args, _| part(args, |at| at.hour().into(), Some(3_600_000_000_000))),
    ("getMinutes", OF_BOTH, |args, _| part(args, |at| at.minute().into(), Some(60_000_000_000))),
    ("getSeconds", OF_BOTH, |args, _| part(args, |at| at.second().into(), Some(1_000_000_000))),
    ("getMilliseconds", OF_BOTH, |args, _| part(args, |at| at.millisecond().into(), Some(1_000_000))),
];

/// A part of a moment in a zone, or how many units of so many nanoseconds a duration has.
fn part<'a>(args: &[Value<'a>], of: fn(&ZonedDateTime) -> i64, unit: Option<i64>) -> Result<Value<'a>, Error> {
    match (args, unit) {
        ([Value::Timestamp(moment)], _) => Ok(Value::Int(of(&moment.in_zone(None)?))),
        ([Value::Timestamp(moment), Value::String(zone)], _) => Ok(Value::Int(of(&moment.in_zone(Some(zone))?))),
        ([Value::Duration(nanos)], Some(unit)) => Ok(Value::Int(nanos / unit)),
        _ => Err(no_overload()),
    }
}
