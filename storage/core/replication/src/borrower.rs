//! The pace at which a primary without usable data asks its copies for theirs.

use dhow_types::{NodeName, Time};

use crate::{Out, RETRY_MS, Record, SILENCE_MS};

/// The time that a failover gets before a primary with a failed disk borrows.
const FAILOVER_MS: i64 = 2000;
/// The time for which a primary that has lost power waits for a copy's data, before it also asks for a failover.
const TRANSFER_MS: i64 = 30_000;

#[derive(Debug, Default)]
pub(crate) struct Borrower {
    /// The time of the next attempt.
    due: Option<Time>,
    attempts: usize,
    /// The copy that has objected to the borrowed data, because it has more.
    pub(crate) ahead: Option<NodeName>,
    patience: Patience,
}

/// After a power cut, a primary stays in sync for a while. If its copy turns out to be damaged, its own data is the best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Patience {
    #[default]
    None,
    Unused,
    Asking(Time),
    Receiving(Time),
}

impl Borrower {
    pub(crate) fn new(has_lost_power: bool) -> Self {
        Self { patience: if has_lost_power { Patience::Unused } else { Patience::None }, ..Self::default() }
    }

    /// Asks the copies in sync in turn.
    pub(crate) fn ask(&mut self, now: Time, record: &Record, out: &mut Vec<Out>) {
        if self.patience == Patience::Unused {
            (self.patience, self.due) = (Patience::Asking(now.shifted(SILENCE_MS)), Some(now));
        }
        if *self.due.get_or_insert(now.shifted(FAILOVER_MS)) > now {
            return;
        }
        let copies = || record.in_sync.iter().filter(|node| **node != record.primary);
        let ahead = copies().find(|node| self.ahead.as_ref() == Some(node));
        let from =
            ahead.or_else(|| copies().cycle().nth(self.attempts % record.in_sync.len().saturating_sub(1).max(1)));
        out.extend(from.map(|from| Out::Borrow { from: from.clone(), epoch: record.epoch }));
        (self.due, self.attempts) = (Some(now.shifted(RETRY_MS)), self.attempts + 1);
    }

    pub(crate) fn ask_again(&mut self, now: Time) {
        self.due = Some(now);
    }

    pub(crate) fn begin(&mut self, now: Time) {
        self.due = None;
        if matches!(self.patience, Patience::Asking(_)) {
            self.patience = Patience::Receiving(now.shifted(TRANSFER_MS));
        }
    }

    /// A damaged copy needs a moment to leave those in sync.
    pub(crate) fn fail(&mut self, now: Time) {
        self.due = Some(now.shifted(RETRY_MS));
        if let Patience::Receiving(until) = &mut self.patience {
            *until = now.shifted(SILENCE_MS).min(*until);
        }
    }

    /// Tells whether the primary is still to stay in sync.
    pub(crate) fn is_patient(&mut self, now: Time) -> bool {
        if self.patient_until().is_some_and(|until| until <= now) {
            self.patience = Patience::None;
        }
        self.patience != Patience::None
    }

    pub(crate) fn next_wake(&self) -> Option<Time> {
        self.due.into_iter().chain(self.patient_until()).min()
    }

    fn patient_until(&self) -> Option<Time> {
        match self.patience {
            Patience::Asking(until) | Patience::Receiving(until) => Some(until),
            Patience::None | Patience::Unused => None,
        }
    }
}
