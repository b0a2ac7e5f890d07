//! Timestamps and their Kubernetes formats.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::{Add, Sub};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The Gregorian calendar repeats every 400 years.
const CYCLE_SECS: i64 = 146_097 * 86_400;

/// A point in time: milliseconds since the Unix epoch, UTC. Deciding parts get it as an argument.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Time(i64);

/// A text that is not an RFC 3339 time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not an RFC 3339 time like `2026-01-02T15:04:05Z`")]
pub struct TimeError(pub String);

impl Time {
    /// From milliseconds since the Unix epoch.
    pub const fn from_ms(ms: i64) -> Self {
        Self(ms)
    }

    /// From whole seconds since the Unix epoch.
    pub const fn from_secs(secs: i64) -> Self {
        Self(secs.saturating_mul(1000))
    }

    /// Milliseconds since the Unix epoch.
    pub const fn as_ms(self) -> i64 {
        self.0
    }

    /// The time `ms` later, or earlier if that is negative.
    #[must_use]
    pub const fn shifted(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// How many milliseconds `self` is after `earlier`; zero if it is not after it.
    pub const fn ms_since(self, earlier: Time) -> u64 {
        if self.0 > earlier.0 { self.0.wrapping_sub(earlier.0) as u64 } else { 0 }
    }

    /// `metav1.Time`: whole seconds, `2026-01-02T15:04:05Z`.
    pub fn to_rfc3339(self) -> String {
        let c = Civil(self.0.div_euclid(1000));
        format!("{c}Z")
    }

    /// `metav1.MicroTime`: six digits, `2026-01-02T15:04:05.000000Z`.
    pub fn to_rfc3339_micro(self) -> String {
        let c = Civil(self.0.div_euclid(1000));
        format!("{c}.{:03}000Z", self.0.rem_euclid(1000))
    }

    /// Reads an RFC 3339 time with any number of fraction digits (those past milliseconds are dropped) and any
    /// offset.
    pub fn parse(text: &str) -> Result<Self, TimeError> {
        parse(text).ok_or_else(|| TimeError(text.to_owned()))
    }
}

impl Add<u64> for Time {
    type Output = Time;

    /// `self` plus `ms` milliseconds.
    fn add(self, ms: u64) -> Time {
        Time(self.0.saturating_add_unsigned(ms))
    }
}

impl Sub<u64> for Time {
    type Output = Time;

    /// `self` minus `ms` milliseconds.
    fn sub(self, ms: u64) -> Time {
        Time(self.0.saturating_sub_unsigned(ms))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_rfc3339_micro())
    }
}

/// Formats seconds since the Unix epoch as a date and a time of day in UTC.
struct Civil(i64);

impl fmt::Display for Civil {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `jiff` ends at the year 9999 and `Time` does not, so whole cycles are counted separately.
        let at = EPOCH + SignedDuration::from_secs(self.0.rem_euclid(CYCLE_SECS));
        let year = i64::from(at.year()) + self.0.div_euclid(CYCLE_SECS) * 400;
        write!(f, "{year:04}-{:02}-{:02}T{:02}:{:02}:{:02}", at.month(), at.day(), at.hour(), at.minute(), at.second())
    }
}

fn parse(text: &str) -> Option<Time> {
    let digits = |range: std::ops::Range<usize>| -> Option<i64> {
        let part = text.get(range)?;
        part.bytes().all(|b| b.is_ascii_digit()).then(|| part.parse().ok())?
    };
    let sep = |at: usize, allowed: &str| text.get(at..=at).is_some_and(|c| allowed.contains(c));
    let year = digits(0..4)?;
    let month = digits(5..7)?;
    let day = digits(8..10)?;
    let hour = digits(11..13)?;
    let minute = digits(14..16)?;
    let second = digits(17..19)?;
    let shaped = sep(4, "-") && sep(7, "-") && sep(10, "Tt ") && sep(13, ":") && sep(16, ":");
    let in_range = (1..=12).contains(&month) && (1..=31).contains(&day) && hour < 24 && minute < 60 && second <= 60;
    if !shaped || !in_range {
        return None;
    }
    let mut rest = &text[19..];
    let mut ms = 0;
    if let Some(fraction) = rest.strip_prefix('.') {
        let len = fraction.bytes().take_while(u8::is_ascii_digit).count();
        if len == 0 {
            return None;
        }
        for place in 0..3 {
            ms = ms * 10 + fraction.as_bytes()[..len].get(place).map_or(0, |b| i64::from(b - b'0'));
        }
        rest = &fraction[len..];
    }
    let offset_min = match rest {
        "Z" | "z" => 0,
        _ => {
            let sign = match rest.as_bytes().first()? {
                b'+' => 1,
                b'-' => -1,
                _ => return None,
            };
            let (h, m) = rest.get(1..)?.split_once(':')?;
            if h.len() != 2 || m.len() != 2 {
                return None;
            }
            sign * (h.parse::<i64>().ok()? * 60 + m.parse::<i64>().ok()?)
        }
    };
    // Counting from the first of the month lets February 30 and a leap second roll over.
    let first = Date::new(year.try_into().ok()?, month.try_into().ok()?, 1).ok()?;
    let secs = first.duration_since(EPOCH.date()).as_secs() + (day - 1) * 86_400 + hour * 3600 + minute * 60 + second
        - offset_min * 60;
    Some(Time(secs * 1000 + ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_and_read_back() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400_000, "2000-02-29T00:00:00Z"),
            (1_767_366_245_000, "2026-01-02T15:04:05Z"),
            (4_102_444_799_000, "2099-12-31T23:59:59Z"),
        ] {
            assert_eq!(Time::from_ms(ms).to_rfc3339(), text);
            assert_eq!(Time::parse(text), Ok(Time::from_ms(ms)));
        }
        assert_eq!(Time::parse("2026-01-02T16:04:05.1234567+01:00"), Ok(Time::from_ms(1_767_366_245_123)));
        assert_eq!(Time::from_ms(1_767_366_245_123).to_rfc3339_micro(), "2026-01-02T15:04:05.123000Z");
    }

    #[test]
    fn times_outside_of_the_calendar_are_read_and_written() {
        for (text, written) in [
            ("2026-02-31T00:00:00Z", "2026-03-03T00:00:00Z"),
            ("2016-12-31 23:59:60z", "2017-01-01T00:00:00Z"),
            ("1969-12-31T23:59:59.9Z", "1969-12-31T23:59:59Z"),
            ("0000-01-01T00:00:00+01:00", "-001-12-31T23:00:00Z"),
            ("9999-12-31T23:59:59-01:00", "10000-01-01T00:59:59Z"),
        ] {
            assert_eq!(Time::parse(text).unwrap().to_rfc3339(), written);
        }
        assert_eq!(Time::from_ms(i64::MAX).to_rfc3339(), "292278994-08-17T07:12:55Z");
    }

    #[test]
    fn what_is_no_time_is_refused() {
        for text in [
            "",
            "2026-01-02",
            "2026-13-02T00:00:00Z",
            "2026-01-02T15:04:05",
            "2026-01-02T15:04:05.Z",
            "ü026-01-02T15:04:05Z",
        ] {
            assert_eq!(Time::parse(text), Err(TimeError(text.to_owned())));
        }
    }
}
