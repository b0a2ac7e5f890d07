//! Decides when a revision's copy of a ConfigMap or Secret follows its source.
//!
//! A tool changes the source and the template in two writes, in either order. A change that is close in time to a new
//! template belongs to that revision alone. Any other is meant for the Pods that run.

use dhow_types::Time;
use serde::{Deserialize, Serialize};

/// The longest time between the two writes.
pub const DELAY_MS: u64 = 30_000;

/// Tracks changes to the source of the wanted revision's copy. Contents are stored as hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tracking {
    /// The number of its revision, which grows when a template returns.
    pub number: i64,
    /// When the copy was made for a new revision.
    pub since: Time,
    /// True if the revision has returned, and the source has not. It may hold what was undone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// Another content of the source, and when it appeared.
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
    pub fn new(now: Time, number: i64) -> Self {
        Self { number, since: now, is_held: false, changed: None }
    }

    /// Returns the next state of the wanted revision's copy. Call it again at [`Self::due`]. `has_spread` is
    /// [`Record::has_spread`](super::Record::has_spread).
    pub fn follow(self, now: Time, number: i64, has_spread: bool, (own, source): (u64, u64)) -> (Self, Update) {
        let current = Self { number, is_held: false, changed: None, ..self };
        match self.changed.filter(|(content, _)| *content == source) {
            _ if source == own => (current, Update::None),
            _ if number != self.number || self.is_held => (Self { is_held: true, ..current }, Update::None),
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
