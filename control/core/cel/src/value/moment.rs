//! Timestamps that keep their original UTC offset.

use crate::{Error, failed};
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};
use std::fmt;

/// A moment between the years 1 and 9999.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub(crate) at: Timestamp,
    /// Seconds east of UTC, for showing it.
    offset: i32,
}

/// The first second of the year 1 and the last one of 9999.
const SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;

impl Moment {
    /// Reads RFC 3339, or a date alone.
    pub(crate) fn parse(text: &str) -> Option<Moment> {
        if let Ok(day) = text.parse::<jiff::civil::Date>()
            && text.len() == 10
        {
            return Some(Moment { at: day.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp(), offset: 0 });
        }
        let bytes = text.as_bytes();
        let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
        let shape = bytes.get(10).is_some_and(|c| c.eq_ignore_ascii_case(&b't')) && is_digit(0) && is_digit(18);
        let zone = text.get(19..)?.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
        let offset = match zone.as_bytes() {
            [b'Z' | b'z'] => 0,
            [sign @ (b'+' | b'-'), _, _, b':', _, _] => {
                let number = |part: &str| part.parse::<i32>().ok();
                let seconds = number(&zone[1..3])? * 3600 + number(&zone[4..])? * 60;
                if *sign == b'-' { -seconds } else { seconds }
            }
            _ => return None,
        };
        Some(Moment { at: text.parse::<Timestamp>().ok().filter(|_| shape)?, offset })
    }

    pub(crate) fn from_second(second: i64) -> Result<Moment, Error> {
        Timestamp::from_second(second).ok().and_then(|at| Moment::within(at, 0)).ok_or_else(overflow)
    }

    fn within(at: Timestamp, offset: i32) -> Option<Moment> {
        SECONDS.contains(&at.as_second()).then_some(Moment { at, offset })
    }

    /// So many nanoseconds later.
    pub(crate) fn plus(self, nanos: i64) -> Result<Moment, Error> {
        let later = self.at.checked_add(SignedDuration::from_nanos(nanos)).ok();
        later.and_then(|at| Moment::within(at, self.offset)).ok_or_else(overflow)
    }

    /// The nanoseconds since another moment.
    pub(crate) fn since(self, other: Moment) -> Result<i64, Error> {
        (self.at.as_nanosecond() - other.at.as_nanosecond()).try_into().map_err(|_| failed("duration overflow"))
    }

    /// The date and time in a zone: a name, or `+02:00`.
    pub(crate) fn in_zone(self, zone: Option<&str>) -> Result<ZonedDateTime, Error> {
        let zone = match zone {
            None | Some("" | "UTC") => TimeZone::UTC,
            Some(zone) => match zone.split_once(':') {
                None => {
                    TimeZoneDatabase::bundled().get(zone).map_err(|_| failed(format!("unknown time zone {zone}")))?
                }
                Some((hours, minutes)) => {
                    let number =
                        |text: &str| text.parse::<i32>().map_err(|_| failed(format!("unknown time zone {zone}")));
                    let hours = number(hours)?;
                    let minutes = number(minutes)?;
                    let minutes = if zone.starts_with('-') { -minutes } else { minutes };
                    let seconds = hours.saturating_mul(3600).saturating_add(minutes.saturating_mul(60));
                    let offset =
                        Offset::from_seconds(seconds).map_err(|_| failed(format!("unknown time zone {zone}")))?;
                    offset.to_time_zone()
                }
            },
        };
        Ok(self.at.to_zoned_datetime(zone))
    }
}

fn overflow() -> Error {
    failed("timestamp overflow")
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Offset::from_seconds(self.offset) {
            Ok(offset) if self.offset != 0 => write!(f, "{}", self.at.display_with_offset(offset)),
            _ => write!(f, "{}", self.at),
        }
    }
}
