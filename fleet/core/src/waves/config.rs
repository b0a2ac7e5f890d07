//! Decides when a revision's copy of a ConfigMap or Secret follows its source.
//!
//! A tool changes the source and the template in two writes, in either order. A change that is close in time to a new
//! template belongs to that revision alone. Any other is meant for the Pods that run.

use dhow_types::Time;
use serde::{Deserialize, Serialize};

/// The longest time between the two writes.
pub const DELAY_MS: u64 = 30_000;

/// What the copy of the wanted revision knows about its source. Contents are given as hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tracking {
    /// The number of its revision, which grows when a template returns.
    pub number: i64,
    /// When the copy was made for a new revision.
    pub since: Time,
    /// The content of the source that needs no action.
    pub seen: u64,
    /// A newer content, and when it appeared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed: Option<(u64, Time)>,
}

/// The copies that take the content of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    None,
    /// Its Pods must start again, so that the first wave tries the content that later waves get.
    Own,
    /// Also the copies of other revisions that equal this one.
    Shared,
}

impl Tracking {
    pub fn new(now: Time, number: i64, source: u64) -> Self {
        Self { number, since: now, seen: source, changed: None }
    }

    /// Returns the next state of the wanted revision's copy. Call it again at [`Self::due`]. `has_spread` is
    /// [`Record::has_spread`](super::Record::has_spread).
    pub fn follow(self, now: Time, number: i64, has_spread: bool, source: u64) -> (Self, Update) {
        let current = Self { number, seen: source, changed: None, ..self };
        match self.changed.filter(|(content, _)| *content == source) {
            // A revision that has worked returns with its own configuration.
            _ if number != self.number && has_spread => (current, Update::None),
            _ if number != self.number => (Self::new(now, number, source), Update::Own),
            _ if source == self.seen => (current, Update::None),
            _ if !has_spread && now < self.since + DELAY_MS => (current, Update::Own),
            None => (Self { changed: Some((source, now)), ..self }, Update::None),
            Some((_, at)) if now < at + DELAY_MS => (self, Update::None),
            Some(_) => (current, Update::Shared),
        }
    }

    pub fn due(&self) -> Option<Time> {
        self.changed.map(|(_, at)| at + DELAY_MS)
    }
}
