//! The scrub's schedule and findings, which the file `scrub` keeps across restarts.
//!
//! A pass is due after a period by the wall clock or by the agent's running time, whichever comes first. The first suits a
//! device that is often off, and the second one whose clock stands still or jumps back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dhow_types::Time;
use serde::{Deserialize, Serialize};

use super::items::Item;

const FORMAT: u32 = 1;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    format: u32,
    /// The start of the latest pass by the wall clock.
    began_ms: Option<i64>,
    /// The agent's running time since then.
    running_ms: u64,
    /// The item that an unfinished pass has reached, and the running time at which it did.
    reached: Option<(Item, u64)>,
    pub(super) damaged_images: BTreeSet<String>,
    /// The damage of each snapshot, by name.
    pub(super) damaged_snapshots: BTreeMap<String, String>,
}

impl Progress {
    /// Starts over if the bytes are damaged or of another format.
    pub(super) fn decode(bytes: &[u8]) -> Self {
        let stored = serde_json::from_slice(bytes).ok().filter(|stored: &Self| stored.format == FORMAT);
        stored.unwrap_or(Self { format: FORMAT, ..Self::default() })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the progress has only string keys")
    }

    pub(super) fn add_running_time(&mut self, time: Duration) {
        self.running_ms = self.running_ms.saturating_add(time.as_millis() as u64);
    }

    pub(super) fn is_due(&self, now: Time, period: Duration) -> bool {
        let Some(began_ms) = self.began_ms.filter(|_| self.reached.is_none()) else { return true };
        let wall_ms = u64::try_from(now.as_ms().saturating_sub(began_ms)).unwrap_or(0);
        Duration::from_millis(wall_ms.max(self.running_ms)) >= period
    }

    /// Begins a pass, or returns the item at which an unfinished one continues.
    pub(super) fn begin(&mut self, now: Time) -> Option<Item> {
        if self.reached.is_none() {
            self.began_ms = Some(now.as_ms());
            self.running_ms = 0;
        }
        self.reached.as_ref().map(|(item, _)| item.clone())
    }

    /// Moves on to an item, and returns the running time of the earlier attempts at it.
    pub(super) fn reach(&mut self, item: &Item) -> Duration {
        let since_ms = self.reached.take().filter(|(reached, _)| reached == item).map_or(self.running_ms, |(_, ms)| ms);
        self.reached = Some((item.clone(), since_ms));
        Duration::from_millis(self.running_ms.saturating_sub(since_ms))
    }

    pub(super) fn end(&mut self) {
        self.reached = None;
    }

    /// Records the state of a snapshot, and returns whether it has changed.
    pub(super) fn set_snapshot(&mut self, name: String, damage: Option<String>) -> bool {
        match damage {
            Some(damage) => self.damaged_snapshots.insert(name, damage.clone()) != Some(damage),
            None => self.damaged_snapshots.remove(&name).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_pass_comes_once_in_a_period_whatever_the_clock_says() {
        // The clock's hour at each start, and the hours of each run; the starts at which a pass is due.
        for (clock, hours, expected) in [
            ([0, 24, 48, 72, 96], 8, &[0, 1, 2, 3, 4][..]),
            ([0, 0, 0, 0, 0], 8, &[0, 3]),
            ([90_000, 0, 8, 16, 24], 8, &[0, 3]),
            ([0, 1, 2, 3, 4], 1, &[0]),
            ([0, 500, 0, 501, 0], 1, &[0, 1]),
        ] {
            let mut stored = Vec::new();
            let mut passes = Vec::new();
            for (start, hour) in clock.into_iter().enumerate() {
                let mut progress = Progress::decode(&stored);
                let now = Time::from_secs(hour * 3600);
                if progress.is_due(now, 24 * HOUR) {
                    progress.begin(now);
                    passes.push(start);
                }
                progress.add_running_time(hours * HOUR);
                stored = progress.encode();
            }
            assert_eq!(passes, expected, "{clock:?}");
        }
    }

    #[test]
    fn a_stored_pass_continues_at_its_item() {
        let stored = r#"{"format":1,"beganMs":5,"runningMs":3600007,"reached":[{"volume":"b"},7],"damagedImages":["i"],"damagedSnapshots":{"s":"f"}}"#;
        let mut progress = Progress::decode(stored.as_bytes());
        assert_eq!(progress.encode(), stored.as_bytes());
        let now = Time::from_ms(5);
        assert!(progress.is_due(now, 24 * HOUR));
        let item = progress.begin(now).unwrap();
        assert_eq!(item, Item::Volume("b".into()));
        assert_eq!([progress.reach(&item), progress.reach(&Item::Copies)], [HOUR, Duration::ZERO]);
        progress.end();
        assert!(!progress.is_due(now, 24 * HOUR));
        assert_eq!(Progress::decode(stored.replace(":1,", ":2,").as_bytes()), Progress::decode(b""));
    }
}
