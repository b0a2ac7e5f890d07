//! Schedules of cron jobs: five fields (`30 6-16/4 * * 1-5`), names like `@daily`, and `@every 1h30m`, in a time zone.
//!
//! The rules are those of `robfig/cron`, which Kubernetes uses: if neither the day of the month nor the day of the week is
//! `*`, one of the two is enough; an hour that a time zone skips has no runs, and one that it repeats has them twice.

use dhow_types::Time;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};

use dhow_types::duration_ns;

/// Schedules that fire more rarely than this, such as the 31st of February, never do.
const YEARS_MAX: i16 = 5;

/// When a cron job runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule(Rule);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rule {
    Fields(Fields),
    /// So many milliseconds after the last time.
    Every(u64),
}

/// Each field as the set of its values, bit by bit.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Fields {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether the day of the month or that of the week is `*`.
    any_day: bool,
}

/// A time zone of the IANA database.
#[derive(Clone, Debug)]
pub struct Zone(TimeZone);

impl Zone {
    /// Coordinated universal time.
    pub fn utc() -> Self {
        Self(TimeZone::UTC)
    }

    /// The time zone of a name such as `Europe/Berlin`; `None` if there is none.
    pub fn named(name: &str) -> Option<Self> {
        if matches!(name, "" | "UTC") {
            return Some(Self::utc());
        }
        TimeZoneDatabase::bundled().get(name).ok().map(Self)
    }

    fn at(&self, minute: i64) -> Option<ZonedDateTime> {
        Some(Timestamp::from_second(minute.checked_mul(60)?).ok()?.to_zoned_datetime(self.0.clone()))
    }

    /// A time in this zone, `2026-01-02T15:04:05+01:00`.
    pub fn format(&self, time: Time) -> String {
        let zoned =
            Timestamp::from_second(time.as_ms().div_euclid(1000)).map(|at| at.to_zoned_datetime(self.0.clone()));
        match zoned {
            Ok(zoned) if zoned.offset().seconds() != 0 => zoned.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string(),
            _ => time.to_rfc3339(),
        }
    }
}

impl Schedule {
    /// Reads a schedule, or says what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.is_empty() {
            return Err("empty spec string".into());
        }
        if let Some(duration) = text.strip_prefix("@every ") {
            let ns = duration_ns(duration.trim());
            let ns = ns.ok_or_else(|| format!("failed to parse duration {text}: invalid duration"))?;
            let seconds = u64::try_from(ns / 1_000_000_000).unwrap_or(0).max(1);
            return Ok(Self(Rule::Every(seconds * 1000)));
        }
        let fields = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.starts_with('@') => return Err(format!("unrecognized descriptor: {text}")),
            fields => fields,
        };
        let parts: Vec<&str> = fields.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = parts[..] else {
            return Err(format!("expected exactly 5 fields, found {}: [{}]", parts.len(), parts.join(" ")));
        };
        let (days, any_day) = field(days, (1, 31), &[])?;
        let (weekdays, any_weekday) = field(weekdays, (0, 6), &WEEKDAYS)?;
        Ok(Self(Rule::Fields(Fields {
            minutes: field(minutes, (0, 59), &[])?.0,
            hours: field(hours, (0, 23), &[])?.0,
            days,
            months: field(months, (1, 12), &MONTHS)?.0,
            weekdays,
            any_day: any_day || any_weekday,
        })))
    }

    /// The first time after `after`; `None` if there is none within five years.
    pub fn next(&self, after: Time, zone: &Zone) -> Option<Time> {
        match &self.0 {
            Rule::Every(ms) => Some(Time::from_secs(after.as_ms().div_euclid(1000)) + *ms),
            Rule::Fields(fields) => fields.next(after.as_ms().div_euclid(60_000) + 1, zone),
        }
    }
}

impl Fields {
    /// Goes from one candidate to the next by the largest step that misses nothing.
    fn next(&self, mut minute: i64, zone: &Zone) -> Option<Time> {
        let last_year = zone.at(minute)?.year() + YEARS_MAX;
        loop {
            let now = zone.at(minute)?;
            if now.year() > last_year {
                return None;
            }
            let rest_of_hour = 60 - i64::from(now.minute());
            let rest_of_day = rest_of_hour + 60 * (23 - i64::from(now.hour()));
            let step = if !has(self.months, now.month()) {
                rest_of_day + 24 * 60 * i64::from(now.days_in_month() - now.day())
            } else if !self.has_day(&now) {
                rest_of_day
            } else if !has(self.hours, now.hour()) {
                rest_of_hour
            } else if !has(self.minutes, now.minute()) {
                1
            } else {
                return Some(Time::from_secs(minute * 60));
            };
            // The step holds only until the zone's offset changes, which may be at any second.
            let change = zone.0.following(now.timestamp()).next();
            let until_change = change.map_or(step, |at| (at.timestamp().as_second() + 59).div_euclid(60) - minute);
            minute += until_change.clamp(1, step);
        }
    }

    fn has_day(&self, at: &ZonedDateTime) -> bool {
        let day = has(self.days, at.day());
        let weekday = has(self.weekdays, at.weekday().to_sunday_zero_offset());
        if self.any_day { day && weekday } else { day || weekday }
    }
}

fn has(set: u64, value: i8) -> bool {
    set & (1 << value) != 0
}

const MONTHS: [&str; 13] = ["", "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// The values of a field between `bounds`, and whether it is `*`.
fn field(text: &str, bounds: (u32, u32), names: &[&str]) -> Result<(u64, bool), String> {
    let mut set = 0;
    let mut is_any = false;
    for part in text.split(',') {
        let (values, any) = range(part, bounds, names)?;
        set |= values;
        is_any |= any;
    }
    Ok((set, is_any))
}

/// One part of a field: `*`, `5`, `1-5`, each with an optional `/step`.
fn range(text: &str, (min, max): (u32, u32), names: &[&str]) -> Result<(u64, bool), String> {
    let value = |word: &str| -> Result<u32, String> {
        let lower = word.to_ascii_lowercase();
        if let Some(at) = names.iter().position(|name| !name.is_empty() && *name == lower) {
            return Ok(u32::try_from(at).unwrap_or(0));
        }
        word.parse().map_err(|_| format!("failed to parse int from {word}: invalid syntax"))
    };
    let mut slashes = text.split('/');
    let ends = slashes.next().unwrap_or_default();
    let step = slashes.next();
    let more = slashes.next();
    if more.is_some() {
        return Err(format!("too many slashes: {text}"));
    }
    let is_any = matches!(ends, "*" | "?");
    let (first, last) = match ends.split('-').collect::<Vec<_>>()[..] {
        _ if is_any => (min, max),
        // `5/15` goes on to the end.
        [only] => (value(only)?, if step.is_some() { max } else { value(only)? }),
        [first, last] => (value(first)?, value(last)?),
        _ => return Err(format!("too many hyphens: {text}")),
    };
    let step = step.map_or(Ok(1), value)?;
    if first < min {
        return Err(format!("beginning of range ({first}) below minimum ({min}): {text}"));
    }
    if last > max {
        return Err(format!("end of range ({last}) above maximum ({max}): {text}"));
    }
    if first > last {
        return Err(format!("beginning of range ({first}) beyond end of range ({last}): {text}"));
    }
    if step == 0 {
        return Err(format!("step of range should be a positive number: {text}"));
    }
    let step_by = usize::try_from(step).unwrap_or(usize::MAX);
    let set = (first..=last).step_by(step_by).fold(0, |set, value| set | 1 << value);
    Ok((set, is_any && step == 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedules_fire_when_crons_do() {
        for (schedule, zone, after, wanted) in [
            ("*/15 * * * *", "", "2026-01-01T00:00:00Z", "2026-01-01T00:15:00Z"),
            ("*/15 * * * *", "", "2026-01-01T00:14:59Z", "2026-01-01T00:15:00Z"),
            ("30 6-16/4 * * 1-5", "", "2026-01-02T14:30:00Z", "2026-01-05T06:30:00Z"),
            ("0 0 13 * fri", "", "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"),
            ("0 0 13 * *", "", "2026-01-14T00:00:00Z", "2026-02-13T00:00:00Z"),
            ("0 0 29 feb *", "", "2026-03-01T00:00:00Z", "2028-02-29T00:00:00Z"),
            ("0 0 31 2 *", "", "2026-03-01T00:00:00Z", "never"),
            ("5/20 * * * *", "", "2026-01-01T00:26:00Z", "2026-01-01T00:45:00Z"),
            ("@monthly", "", "2026-12-01T00:00:00Z", "2027-01-01T00:00:00Z"),
            ("@every 1h30m", "", "2026-01-01T00:00:07Z", "2026-01-01T01:30:07Z"),
            ("@every 1.5h", "", "2026-01-01T00:00:07Z", "2026-01-01T01:30:07Z"),
            ("@every -5ms", "", "2026-01-01T00:00:07Z", "2026-01-01T00:00:08Z"),
            ("0 9 * * *", "Asia/Tokyo", "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"),
            // This hour is skipped, and that one comes twice.
            ("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "2026-03-30T00:30:00Z"),
            ("30 2 * * *", "Europe/Berlin", "2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"),
            // An offset with seconds, a change from 00:01 back to the day before, and one from 02:45 to 03:45.
            ("0 0 1 1 *", "Africa/Monrovia", "1971-06-01T00:00:00Z", "1972-01-01T00:45:00Z"),
            ("0 0 * * sun", "America/St_Johns", "2010-11-07T03:00:00Z", "2010-11-07T03:30:00Z"),
            ("50 3 * * *", "Pacific/Chatham", "2026-09-26T12:00:00Z", "2026-09-26T14:05:00Z"),
        ] {
            let after = Time::parse(after).unwrap();
            let next = Schedule::parse(schedule).unwrap().next(after, &Zone::named(zone).unwrap());
            let next = next.map_or_else(|| "never".to_owned(), Time::to_rfc3339);
            assert_eq!(next, wanted, "{schedule} in {zone} after {}", after.to_rfc3339());
        }
    }

    #[test]
    fn what_is_wrong_is_told() {
        for (schedule, wanted) in [
            ("", "empty spec string"),
            ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
            ("60 * * * *", "end of range (60) above maximum (59): 60"),
            ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
            ("* * * * 5-2", "beginning of range (5) beyond end of range (2): 5-2"),
            ("*/0 * * * *", "step of range should be a positive number: */0"),
            ("x * * * *", "failed to parse int from x: invalid syntax"),
            ("@never", "unrecognized descriptor: @never"),
            ("@every soon", "failed to parse duration @every soon: invalid duration"),
        ] {
            assert_eq!(Schedule::parse(schedule), Err(wanted.to_owned()));
        }
        assert!(Zone::named("Mars/Olympus").is_none());
        let time = Time::parse("2026-07-01T10:00:00Z").unwrap();
        assert_eq!(Zone::named("Europe/Berlin").unwrap().format(time), "2026-07-01T12:00:00+02:00");
        assert_eq!(Zone::utc().format(time), "2026-07-01T10:00:00Z");
    }
}
