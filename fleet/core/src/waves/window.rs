//! The time window in which the nodes of a Site may update.

use std::fmt;

use dhow_api::field::Fault;
use dhow_api::{Tree, meta};
use dhow_types::Time;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, civil};

const FIELD: &str = "spec.updateWindow";
const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
/// Yesterday, today and two weeks, because daylight saving time can skip one opening of a weekly window.
const SEARCHED_DAYS: usize = 16;

/// A daily period in local time. It ends on the next day unless `end` is after `start`.
#[derive(Clone, Debug)]
pub struct Window {
    start: civil::Time,
    end: civil::Time,
    /// The days on which it opens, from Monday.
    days: [bool; 7],
    zone: TimeZone,
}

impl Window {
    /// Reads the window of a Site. A Site without one may update at any time.
    pub fn of(site: &Tree) -> Result<Option<Self>, Box<Fault>> {
        let Some(window) = meta::at(site, FIELD).filter(|window| !window.is_null()) else { return Ok(None) };
        let fault =
            |field: &str, why: &str| Box::new(Fault::invalid(format!("{FIELD}.{field}"), window[field].clone(), why));
        let time = |field: &str| {
            time_of_day(meta::text(window, field)).ok_or_else(|| fault(field, "must be a time from 00:00 to 23:59"))
        };
        let zone = TimeZoneDatabase::bundled().get(meta::text(window, "timeZone")).ok();
        let zone = zone.filter(|zone| zone.iana_name().is_some());
        let zone = zone.ok_or_else(|| fault("timeZone", "must be an IANA time zone, such as Europe/Berlin or UTC"))?;
        let listed = meta::list(window, "days");
        if !listed.iter().all(|day| day.as_str().is_some_and(|day| DAYS.contains(&day))) {
            return Err(fault("days", "must contain only Mon, Tue, Wed, Thu, Fri, Sat and Sun"));
        }
        let days = DAYS.map(|day| listed.is_empty() || listed.iter().any(|it| it == day));
        Ok(Some(Self { start: time("start")?, end: time("end")?, days, zone }))
    }

    /// Returns a window that never opens, which stands in for an invalid one.
    pub fn closed() -> Self {
        Self { start: civil::Time::midnight(), end: civil::Time::midnight(), days: [false; 7], zone: TimeZone::UTC }
    }

    /// Returns whether updates may start at `now`.
    pub fn is_open(&self, now: Time) -> bool {
        self.period(now).is_some_and(|(start, _)| start <= now)
    }

    /// Returns the end of the current period, or the start of the next.
    pub fn next_change(&self, now: Time) -> Option<Time> {
        self.period(now).map(|(start, end)| if start <= now { end } else { start })
    }

    /// Returns the first period that ends after `now`.
    fn period(&self, now: Time) -> Option<(Time, Time)> {
        let today = self.zone.to_datetime(Timestamp::from_millisecond(now.as_ms()).ok()?).date();
        let instant = |day: civil::Date, time: civil::Time| {
            Some(Time::from_ms(self.zone.to_timestamp(day.to_datetime(time)).ok()?.as_millisecond()))
        };
        std::iter::successors(today.yesterday().ok(), |day| day.tomorrow().ok())
            .take(SEARCHED_DAYS)
            .filter(|day| self.days[usize::from(day.weekday().to_monday_zero_offset().unsigned_abs())])
            .filter_map(|day| {
                let last_day = if self.end > self.start { day } else { day.tomorrow().ok()? };
                Some((instant(day, self.start)?, instant(last_day, self.end)?))
            })
            .find(|(start, end)| start < end && now < *end)
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days: Vec<&str> = DAYS.into_iter().zip(self.days).filter_map(|(day, opens)| opens.then_some(day)).collect();
        if days.len() < DAYS.len() {
            write!(f, "{} ", days.join(","))?;
        }
        let start = self.start;
        let end = self.end;
        let zone = self.zone.iana_name().unwrap_or("UTC");
        write!(f, "{:02}:{:02}-{:02}:{:02} {zone}", start.hour(), start.minute(), end.hour(), end.minute())
    }
}

fn time_of_day(text: &str) -> Option<civil::Time> {
    let (hour, minute) = text.split_once(':').filter(|(_, minute)| minute.len() == 2)?;
    civil::Time::new(hour.parse().ok()?, minute.parse().ok()?, 0, 0).ok()
}
