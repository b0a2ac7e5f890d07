//! The record of the volumes that the last upload has skipped, and the rule for when to try them again.

use dhow_types::{Backoff, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(super) const FORMAT: u32 = 1;

/// The pauses after failures on a connected node. An attempt can cost a whole transfer.
const RETRY: Backoff = Backoff::from_ms(10_000, 4 * 3_600_000);

/// The failures that are not reported after a node has returned: its replicated volumes need time to get a primary.
const TOLERATED_MAX: u32 = 3;

/// It is stored, and part of the member's status. Times are in milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Missed {
    pub(super) format: u32,
    /// The URL of the folder.
    pub(super) folder: String,
    /// When the upload began. It has all other volumes of that time.
    time: Time,
    volumes: BTreeMap<String, Volume>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Volume {
    /// The first of the uploads that have missed it in a row. `None` once it has been fetched.
    since: Option<Time>,
    /// The time of its last verified copy.
    copy: Option<Time>,
}

impl Missed {
    /// Returns the record of the next upload, given the volumes that it lacks with their last copies.
    pub(super) fn next(&self, folder: &str, time: Time, lacking: BTreeMap<String, Option<Time>>) -> Self {
        let entry = |(name, copy)| {
            let since = self.volumes.get(&name).and_then(|before| before.since).unwrap_or(time);
            (name, Volume { since: Some(since), copy })
        };
        Self { format: FORMAT, folder: folder.to_owned(), time, volumes: lacking.into_iter().map(entry).collect() }
    }

    pub(super) fn awaited(&self) -> impl Iterator<Item = &String> {
        self.volumes.iter().filter(|(_, volume)| volume.since.is_some()).map(|(name, _)| name)
    }

    /// Ends the wait for a volume. Without a copy, it has turned out to have no data.
    pub(super) fn settle(&mut self, volume: &str, copy: Option<Time>) {
        match copy {
            Some(_) => self.volumes.insert(volume.to_owned(), Volume { since: None, copy }),
            None => self.volumes.remove(volume),
        };
    }
}

/// The attempts to fetch one volume since its node has connected.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    failures: u32,
    tolerated: u32,
    next: Time,
    why: String,
}

impl Attempts {
    /// The state while its node is offline, which is no failure, and after a repair.
    pub(super) fn offline() -> Self {
        Self { tolerated: TOLERATED_MAX, ..Self::default() }
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        now >= self.next
    }

    pub(super) fn fail(&mut self, now: Time, why: String) {
        (self.next, self.why) = (now + RETRY.delay_ms(self.failures), why);
        self.failures += 1;
    }

    /// The failure that a person should see.
    pub(super) fn problem(&self) -> Option<&str> {
        (self.failures > self.tolerated).then_some(&self.why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_lasts_through_uploads_until_the_volume_is_fetched() {
        let at = Time::from_ms;
        let stored =
            r#"{"format":1,"folder":"f","time":5,"volumes":{"a":{"since":3,"copy":2},"b":{"since":3,"copy":null}}}"#;
        let mut missed: Missed = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&missed).unwrap(), stored);
        missed.settle("b", Some(at(6)));
        assert!(missed.awaited().eq(["a"]));
        let next = missed.next("f", at(7), ["a", "b", "c"].map(|name| (name.to_owned(), None)).into());
        assert!(next.volumes.values().map(|volume| volume.since.unwrap()).eq([3, 7, 7].map(at)));
    }

    #[test]
    fn a_node_that_has_just_returned_is_retried_before_it_is_reported() {
        for (mut attempts, expected) in [(Attempts::default(), 0), (Attempts::offline(), 70)] {
            let reported = (0..100).map(Time::from_secs).position(|now| {
                if attempts.is_due(now) {
                    attempts.fail(now, "no primary".to_owned());
                }
                attempts.problem().is_some()
            });
            assert_eq!(reported, Some(expected));
        }
    }
}
