//! Spin's cron trigger. Expressions are parsed by `croner`, as in Spin's plugin; the syntax of CronJobs has no seconds
//! and combines the two day fields differently.

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, Seconds};
use dhow_host::{Notes, Wasi};
use dhow_tasks::now;
use dhow_types::Time;
use dhow_types::clocks::{Runs, SCHEDULE_CHECK_MS};
use jiff::Timestamp;
use jiff::tz::Offset;
use tokio::sync::mpsc;
use wasmtime::component::{ComponentType, Lift, Lower};

use super::{Event, Export, Kind, Source, call_blocking, typecheck};
use crate::row::Row;

/// Runs of one schedule that may overlap. One more waits, and further ones are skipped.
const RUNS_MAX: usize = 8;

const TYPES: &str = "fermyon:spin-cron/cron-types@2.0.0";
pub(crate) const FUNCTION: &str = "handle-cron-event";

pub(crate) const ROWS: &[Row] =
    &[Row { names: &[TYPES], wasi: Wasi::P2, add_to_linker: |linker| linker.instance(TYPES).map(drop) }];

pub(crate) const EXPORTS: &[Export] = &[Export {
    kind: Kind::Cron,
    interface: None,
    function: FUNCTION,
    wasi: Wasi::P2,
    typecheck: typecheck::<(Metadata,), Error>,
    call: |store, func, _| {
        let metadata = Metadata { timestamp: (now().as_ms() / 1000).try_into().unwrap_or_default() };
        Box::pin(call_blocking::<_, Error>(store, func, (metadata,)))
    },
}];

#[derive(ComponentType, Lower)]
#[component(record)]
struct Metadata {
    timestamp: u64,
}

#[derive(ComponentType, Lift, Debug, thiserror::Error)]
#[component(variant)]
enum Error {
    #[component(name = "other")]
    #[error("{0}")]
    Other(String),
}

/// Produces an event at each time of the expression, in UTC.
#[expect(clippy::disallowed_methods, reason = "one for each trigger")]
pub(crate) fn schedule(expression: &str, log: Notes) -> Result<Source, String> {
    let cron = parse(expression)?;
    let name = format!("cron schedule `{expression}`");
    next(&cron, now()).ok_or_else(|| format!("{name} has no time in the future"))?;
    let (sender, events) = mpsc::channel(1);
    Ok(Source::new(name.clone(), RUNS_MAX, events, |stop| async move {
        let run = tick(&cron, now, || {
            if sender.try_send(Event::default()).is_err() {
                log(&format!("{name}: skipped a run, because earlier runs have not ended"));
            }
        });
        tokio::select! {
            () = stop.requested() => {}
            () = run => log(&format!("{name} has no further runs")),
        }
    }))
}

/// Calls `run` at each time of the schedule, until it has no more.
async fn tick(cron: &Cron, clock: impl Fn() -> Time, mut run: impl FnMut()) {
    let mut runs = Runs::after(clock());
    loop {
        let now = clock();
        let Some(due) = runs.next(now, None, &|after| next(cron, after)) else { return };
        if due <= now {
            runs.begin(now);
            run();
        } else {
            tokio::time::sleep(Duration::from_millis(due.ms_since(now).min(SCHEDULE_CHECK_MS))).await;
        }
    }
}

fn parse(expression: &str) -> Result<Cron, String> {
    let parser = CronParser::builder().seconds(Seconds::Required).dom_and_dow(true).sloppy_ranges(true).build();
    parser.parse(expression).map_err(|error| {
        format!("the cron expression `{expression}` is invalid (it needs 6 or 7 fields, seconds first): {error}")
    })
}

fn next(cron: &Cron, after: Time) -> Option<Time> {
    let after = Offset::UTC.to_datetime(Timestamp::from_second(after.as_ms().div_euclid(1000)).ok()?);
    let found = Offset::UTC.to_timestamp(cron.find_next_occurrence(&after, false).ok()?).ok()?;
    Some(Time::from_ms(found.as_millisecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn runs_go_on_when_the_clock_is_set() {
        for (step_s, expected) in [
            (-7200, &[10, 20, 40, 50][..]),
            (7200, &[10, 20, 30, 40, 50]),
            (-1_767_225_600, &[10, 20, 40, 50]),
            (-20, &[10, 20, 50]),
        ] {
            let began = tokio::time::Instant::now();
            let mut runs = Vec::new();
            let clock = || {
                let elapsed_ms = began.elapsed().as_millis() as u64;
                (dhow_types::clocks::EARLIEST + elapsed_ms).shifted(if elapsed_ms > 25_000 { step_s * 1000 } else { 0 })
            };
            let cron = parse("*/10 * * * * *").unwrap();
            let ticking = tick(&cron, clock, || runs.push(began.elapsed().as_secs()));
            tokio::time::timeout(Duration::from_secs(55), ticking).await.unwrap_err();
            assert_eq!(runs, expected, "{step_s}");
        }
    }

    #[test]
    fn expressions_have_seconds_first_and_an_optional_year() {
        // A Thursday.
        let after = Time::parse("2026-01-01T00:00:00Z").unwrap() + 500;
        for (expression, expected) in [
            ("* * * * * *", Some("2026-01-01T00:00:01Z")),
            ("0/15 * * * * *", Some("2026-01-01T00:00:15Z")),
            ("0 30 9 * * Mon-Wed", Some("2026-01-05T09:30:00Z")),
            ("0 0 0 * * 0", Some("2026-01-04T00:00:00Z")),
            ("0 0 0 13 * 5", Some("2026-02-13T00:00:00Z")),
            ("0 0 0 L 2 * 2028", Some("2028-02-29T00:00:00Z")),
            ("0 0 0 1 1 * 2020", None),
            ("0 0 0 31 2 *", None),
        ] {
            let found = next(&parse(expression).unwrap(), after).map(Time::to_rfc3339);
            assert_eq!(found.as_deref(), expected, "{expression}");
        }
        for expression in ["", "* * * * *", "60 * * * * *", "*/0 * * * * *"] {
            assert!(parse(expression).unwrap_err().contains("6 or 7 fields"), "{expression}");
        }
    }
}
