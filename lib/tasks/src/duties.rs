//! Records the background duties of a node or control node that fail, so that its status can show them.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time for which a retried duty may fail before that is shown. It covers an election and the restart of a peer.
const GRACE: Duration = Duration::from_secs(15);
/// The delay of [`Duties::until_retry`].
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Failures that are further apart are unrelated. It exceeds the retry delay of each caller of [`Duties::note_failure`].
const SERIES_GAP_MAX: Duration = Duration::from_secs(60);
/// The failures that make a series, so that two accidents do not.
const SERIES_MIN: u32 = 3;
/// The time for which a loss is shown, as for a Warning event.
const LOSS_SHOWN: Duration = Duration::from_secs(15 * 60);
/// Maximum duties on record. Some are named after objects, such as ports. Further failures are only logged.
const DUTIES_MAX: usize = 256;

/// The failing duties of one process or part. Cheap to clone.
///
/// A duty is named by a phrase such as "saving the certificate". A failure is logged when it is new or its cause
/// changes.
#[derive(Clone, Debug, Default)]
pub struct Duties(Arc<Mutex<BTreeMap<String, Failure>>>);

#[derive(Debug)]
struct Failure {
    kind: Kind,
    message: String,
    first: Instant,
    last: Instant,
    count: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Retried,
    Definite,
    Series,
    Loss,
}

impl Duties {
    /// Records an attempt of a duty. A failure is shown from 15 seconds on, until an attempt succeeds.
    pub fn report<T, E: Display>(&self, duty: &str, result: Result<T, E>) -> Option<T> {
        match &result {
            Ok(_) => self.clear(duty),
            Err(why) => self.record(duty, Kind::Retried, failed(duty, why), Instant::now()),
        }
        result.ok()
    }

    /// Returns whether the last attempt of a duty failed.
    pub fn has_failed(&self, duty: &str) -> bool {
        self.0.lock().contains_key(duty)
    }

    /// Waits until a failed duty is due again, and forever if it has not failed. It is for a duty that otherwise runs only
    /// after a change.
    pub async fn until_retry(&self, duty: &str) {
        if !self.has_failed(duty) {
            return std::future::pending().await;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }

    /// Records a failure of a duty whose callers cannot tell when it works again. A series of failures is shown from 15
    /// seconds on, until a minute after the last.
    pub fn note_failure(&self, duty: &str, why: impl Display) {
        self.record(duty, Kind::Series, failed(duty, &why), Instant::now());
    }

    /// Records that some work was given up and is not repeated. That is shown for 15 minutes.
    pub fn note_loss(&self, duty: &str, why: impl Display) {
        self.record(duty, Kind::Loss, failed(duty, &why), Instant::now());
    }

    /// Shows a whole message at once, until the duty is cleared.
    pub fn raise(&self, duty: &str, message: String) {
        self.record(duty, Kind::Definite, message, Instant::now());
    }

    /// Forgets the failure of a duty that works again, or is no longer needed.
    pub fn clear(&self, duty: &str) {
        let ended = self.0.lock().remove(duty);
        if ended.is_some() {
            tracing::info!("{duty} no longer fails");
        }
    }

    /// Returns the message of each duty whose failure is to be shown.
    pub fn failing(&self) -> BTreeMap<String, String> {
        self.failing_at(Instant::now())
    }

    pub(crate) fn failing_at(&self, now: Instant) -> BTreeMap<String, String> {
        let failures = self.0.lock();
        let shown = failures.iter().filter(|(_, failure)| failure.is_shown(now));
        shown.map(|(duty, failure)| (duty.clone(), failure.message.clone())).collect()
    }

    fn record(&self, duty: &str, kind: Kind, message: String, now: Instant) {
        let mut failures = self.0.lock();
        failures.retain(|_, failure| !failure.is_over(now));
        let known = failures.remove(duty);
        let is_news = known.as_ref().is_none_or(|known| known.message != message);
        if failures.len() < DUTIES_MAX {
            let first = known.as_ref().map_or(now, |known| known.first);
            let count = known.map_or(1, |known| known.count.saturating_add(1));
            failures.insert(duty.to_owned(), Failure { kind, message: message.clone(), first, last: now, count });
        }
        drop(failures);
        if is_news {
            tracing::warn!("{message}");
        }
    }
}

impl Failure {
    fn is_shown(&self, now: Instant) -> bool {
        let is_lasting = match self.kind {
            Kind::Retried => now - self.first >= GRACE,
            Kind::Series => self.last - self.first >= GRACE && self.count >= SERIES_MIN,
            Kind::Definite | Kind::Loss => true,
        };
        is_lasting && !self.is_over(now)
    }

    fn is_over(&self, now: Instant) -> bool {
        match self.kind {
            Kind::Retried | Kind::Definite => false,
            Kind::Series => now - self.last > SERIES_GAP_MAX,
            Kind::Loss => now - self.last > LOSS_SHOWN,
        }
    }
}

fn failed(duty: &str, why: &dyn Display) -> String {
    format!("{duty} failed: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_shown_only_while_it_lasts() {
        let cases: [(&str, Kind, &[u64], u64, bool); 12] = [
            ("a brief retry", Kind::Retried, &[0, 5, 10], 14, false),
            ("a lasting failure", Kind::Retried, &[0, 5, 10], 15, true),
            ("a rare retry", Kind::Retried, &[0], 86_400, true),
            ("a definite failure", Kind::Definite, &[0], 0, true),
            ("a burst", Kind::Series, &[0, 1, 2, 3], 30, false),
            ("two accidents", Kind::Series, &[0, 30], 30, false),
            ("unrelated accidents", Kind::Series, &[0, 61, 122], 122, false),
            ("a series", Kind::Series, &[0, 10, 20], 80, true),
            ("a series that has ended", Kind::Series, &[0, 10, 20], 81, false),
            ("an accident after a series", Kind::Series, &[0, 10, 20, 90], 90, false),
            ("a loss", Kind::Loss, &[0], 900, true),
            ("an old loss", Kind::Loss, &[0], 901, false),
        ];
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        for (case, kind, seconds, now, is_shown) in cases {
            let duties = Duties::default();
            seconds.iter().for_each(|second| duties.record("x", kind, format!("at {second}"), at(*second)));
            assert_eq!(duties.failing_at(at(now)).contains_key("x"), is_shown, "{case}");
        }
    }

    #[test]
    fn a_success_ends_the_failure_of_its_own_duty() {
        let duties = Duties::default();
        let later = || duties.failing_at(Instant::now() + GRACE).into_values().collect::<Vec<_>>();
        assert_eq!(duties.report("reading", Err::<u8, _>("no disk")), None);
        duties.report("writing", Err::<u8, _>("no disk"));
        assert_eq!(later(), ["reading failed: no disk", "writing failed: no disk"]);
        assert_eq!(duties.report("reading", Ok::<_, &str>(1)), Some(1));
        assert_eq!(later(), ["writing failed: no disk"]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_failed_duty_is_due_again() {
        let duties = Duties::default();
        for (result, is_due) in [(Err("no disk"), true), (Ok(()), false)] {
            duties.report("writing", result);
            assert_eq!(tokio::time::timeout(GRACE, duties.until_retry("writing")).await.is_ok(), is_due);
        }
    }

    #[test]
    fn the_record_is_bounded() {
        let duties = Duties::default();
        (0..=DUTIES_MAX).for_each(|number| duties.raise(&number.to_string(), String::new()));
        duties.raise("0", "updated".to_owned());
        assert_eq!(duties.failing().len(), DUTIES_MAX);
        assert_eq!(duties.failing()["0"], "updated");
    }
}
