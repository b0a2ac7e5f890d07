//! Time zones, for `Intl` and for the local time of `Date`.

use chrono::{DateTime, Offset, TimeZone};
use chrono_tz::{Tz, TzOffset};
use std::cell::Cell;

const DAY_MS: i64 = 86_400_000;

thread_local! {
    static LOCAL: Cell<Tz> = const { Cell::new(Tz::UTC) };
}

unsafe extern "C" {
    /// See `edits/locale.mjs`.
    static mut js_timezone_offset: Option<extern "C" fn(i64) -> i32>;
    static mut js_timezone_offset_of_local: Option<extern "C" fn(i64) -> i32>;
}

fn offset_at(zone: Tz, time_ms: i64) -> TzOffset {
    zone.offset_from_utc_datetime(&DateTime::from_timestamp_millis(time_ms).unwrap_or_default().naive_utc())
}

/// Returns the minutes by which local time is behind UTC.
extern "C" fn behind(time_ms: i64) -> i32 {
    -offset_at(LOCAL.get(), time_ms).fix().local_minus_utc() / 60
}

/// The same for a local time. One that a transition skips or repeats has the offset from before it.
pub extern "C" fn behind_of_local(local_ms: i64) -> i32 {
    let [before, after] = [-DAY_MS, DAY_MS].map(|it| behind(local_ms.saturating_add(it)));
    let fits = |minutes: i32| behind(local_ms.saturating_add(i64::from(minutes) * 60_000)) == minutes;
    if !fits(before) && fits(after) { after } else { before }
}

#[rquickjs::module]
pub mod native {
    use chrono::Offset;
    use chrono_tz::{OffsetName, TZ_VARIANTS};

    /// Returns the usual spelling of a zone's name.
    #[rquickjs::function]
    pub fn find(name: String) -> Option<&'static str> {
        TZ_VARIANTS.iter().map(|zone| zone.name()).find(|it| it.eq_ignore_ascii_case(&name))
    }

    #[rquickjs::function]
    pub fn offset_seconds(zone: String, time_ms: f64) -> Option<i32> {
        Some(super::offset_at(zone.parse().ok()?, time_ms as i64).fix().local_minus_utc())
    }

    #[rquickjs::function]
    pub fn abbreviation(zone: String, time_ms: f64) -> Option<String> {
        super::offset_at(zone.parse().ok()?, time_ms as i64).abbreviation().map(str::to_owned)
    }

    #[rquickjs::function]
    pub fn set_local(zone: String) {
        super::LOCAL.set(zone.parse().unwrap_or(chrono_tz::UTC));
        // SAFETY: there is one thread.
        unsafe {
            super::js_timezone_offset = Some(super::behind);
            super::js_timezone_offset_of_local = Some(super::behind_of_local);
        }
    }
}
