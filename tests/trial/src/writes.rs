//! The writes that clients have sent to one store, and the rule "kept".

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Instant;

use super::host::{Host, Shop};

/// A place whose content is a set of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Store {
    Sales(Host),
    Tickets(Host),
    ReplicatedSales(Shop),
    /// The lines of PostgreSQL that came from a shop's broker.
    Readings(Shop),
    Orders,
    Ledger,
    /// The names of ConfigMaps.
    Objects,
}

#[derive(Default)]
pub(super) struct Writes(Mutex<History>);

#[derive(Default)]
struct History {
    /// A write that has failed may still have happened.
    sent: BTreeSet<String>,
    /// The times at which each confirmed write started and ended.
    confirmed: BTreeMap<String, (Instant, Instant)>,
    count: usize,
    /// The time of the last deliberate loss, which also covers the writes that were then in flight.
    given_up: Option<Instant>,
    is_paused: bool,
}

/// Keeps a store's client from writing until it is dropped.
pub(super) struct Pause<'a>(&'a Writes);

/// How a store differs from what its clients know.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) lost: Vec<String>,
    /// Lines that were not sent to this store.
    pub(super) misplaced: Vec<String>,
}

impl Store {
    pub(super) fn all(shops: &[Shop]) -> Vec<Store> {
        let of_shop = |shop: &Shop| {
            [
                shop.devices().map(Store::Sales),
                shop.devices().map(Store::Tickets),
                [Store::ReplicatedSales(*shop), Store::Readings(*shop)],
            ]
        };
        shops.iter().flat_map(of_shop).flatten().chain([Store::Orders, Store::Ledger, Store::Objects]).collect()
    }

    pub(super) fn has_copy(self) -> bool {
        !matches!(self, Store::Sales(_) | Store::Tickets(_))
    }

    /// Returns the namespace and name of the claim that has its database, with the lines in the table `rows`.
    pub(super) fn claim(self) -> Option<(&'static str, String)> {
        match self {
            Store::Sales(device) => Some(("shops", format!("data.checkout.node.{device}"))),
            Store::Tickets(device) => Some(("shops", device.to_string().replace("till", "ledger"))),
            Store::ReplicatedSales(Shop(letter)) => Some(("shops", format!("book-{letter}"))),
            Store::Ledger => Some(("default", "default-ledger-0".to_owned())),
            Store::Readings(_) | Store::Orders | Store::Objects => None,
        }
    }
}

impl Writes {
    /// Makes a write, and records whether it was confirmed.
    pub(super) fn attempt<T>(&self, line: &str, write: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<()> {
        let started = Instant::now();
        self.0.lock().sent.insert(line.to_owned());
        write()?;
        let mut history = self.0.lock();
        history.count += 1;
        if history.given_up.is_none_or(|time| time <= started) {
            history.confirmed.insert(line.to_owned(), (started, Instant::now()));
        }
        Ok(())
    }

    pub(super) fn pause(&self) -> Pause<'_> {
        self.0.lock().is_paused = true;
        Pause(self)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.0.lock().is_paused
    }

    /// Forgets the writes that the operator has chosen to lose: those confirmed since a time, or else all so far.
    pub(super) fn give_up(&self, since: Option<Instant>) {
        let mut history = self.0.lock();
        history.confirmed.retain(|_, (_, ended)| since.is_some_and(|since| *ended < since));
        history.given_up = Some(Instant::now());
    }

    /// Returns true if a write that started after this time has been confirmed.
    pub(super) fn has_any_since(&self, time: Instant) -> bool {
        self.0.lock().confirmed.values().any(|(started, _)| *started > time)
    }

    /// Returns true if these are the lines that were confirmed last before a time, so the others are an earlier state.
    pub(super) fn are_latest(&self, before: Instant, lines: &[String]) -> bool {
        let history = self.0.lock();
        let by_time: BTreeMap<Instant, &String> =
            history.confirmed.iter().map(|(line, (_, ended))| (*ended, line)).collect();
        by_time.range(..before).rev().take(lines.len()).all(|(_, line)| lines.contains(line))
    }

    /// Returns the number of writes that were ever confirmed.
    pub(super) fn count(&self) -> usize {
        self.0.lock().count
    }

    /// Compares the lines of the store with the writes that were confirmed before a time.
    pub(super) fn compare(&self, before: Instant, stored: &str) -> Difference {
        let (history, stored) = (self.0.lock(), stored.lines().collect::<BTreeSet<_>>());
        let lost =
            history.confirmed.iter().filter(|(line, (_, ended))| *ended < before && !stored.contains(line.as_str()));
        let misplaced = stored.iter().filter(|line| !history.sent.contains(**line));
        Difference {
            lost: lost.map(|(line, _)| line.clone()).collect(),
            misplaced: misplaced.map(|line| (*line).to_owned()).collect(),
        }
    }

    /// Searches for the writes that were confirmed before a time in the bytes of files that SQLite cannot read.
    pub(super) fn search(&self, before: Instant, files: &[Vec<u8>]) -> Difference {
        let texts: Vec<_> = files.iter().map(|bytes| String::from_utf8_lossy(bytes)).collect();
        let mut difference = self.compare(before, "");
        // Each line ends with its number.
        let has = |text: &str, line: &str| {
            text.match_indices(line).any(|(at, _)| !text[at + line.len()..].starts_with(|it: char| it.is_ascii_digit()))
        };
        difference.lost.retain(|line| !texts.iter().any(|text| has(text, line)));
        difference
    }

    /// Keeps a difference from being reported again.
    pub(super) fn accept(&self, difference: &Difference) {
        let mut history = self.0.lock();
        history.confirmed.retain(|line, _| !difference.lost.contains(line));
        history.sent.extend(difference.misplaced.iter().cloned());
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.0.lock().is_paused = false;
    }
}

impl Difference {
    /// Returns a subject's first word and a text for each kind of difference.
    pub(super) fn faults(&self) -> impl Iterator<Item = (&'static str, String)> {
        let kinds = [
            ("lost", "confirmed writes are missing", &self.lost),
            ("misplaced", "lines do not belong here", &self.misplaced),
        ];
        let found = kinds.into_iter().filter(|(.., lines)| !lines.is_empty());
        found.map(|(kind, text, lines)| {
            (kind, format!("{} {text}: {}", lines.len(), lines[..lines.len().min(5)].join(", ")))
        })
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Store::Sales(device) => write!(f, "sales {device}"),
            Store::Tickets(device) => write!(f, "tickets {device}"),
            Store::ReplicatedSales(shop) => write!(f, "replicated-sales {shop}"),
            Store::Readings(shop) => write!(f, "readings {shop}"),
            Store::Orders => f.write_str("orders"),
            Store::Ledger => f.write_str("ledger"),
            Store::Objects => f.write_str("objects"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confirmed_write_must_be_there_and_only_a_sent_one_may() {
        let writes = Writes::default();
        for line in ["kept", "lost"] {
            writes.attempt(line, || Ok(())).unwrap();
        }
        assert!(writes.attempt::<()>("failed", || anyhow::bail!("timed out")).is_err());
        let read = Instant::now();
        writes.attempt("later", || Ok(())).unwrap();
        let difference = writes.compare(read, "kept\nfailed\nforeign");
        assert_eq!(difference, Difference { lost: vec!["lost".into()], misplaced: vec!["foreign".into()] });
        assert!(writes.are_latest(read, &difference.lost) && !writes.are_latest(read, &["kept".into()]));

        writes.accept(&difference);
        assert_eq!(writes.compare(Instant::now(), "kept\nforeign").lost, ["later"]);
        writes.give_up(Some(read));
        assert_eq!(writes.compare(Instant::now(), "").lost, ["kept"]);
    }

    #[test]
    fn a_search_finds_only_whole_lines() {
        let writes = Writes::default();
        for line in ["sale 1", "sale 2", "sale 12"] {
            writes.attempt(line, || Ok(())).unwrap();
        }
        assert_eq!(writes.search(Instant::now(), &[b"\xffsale 12\x09".to_vec(), b"sale 2".to_vec()]).lost, ["sale 1"]);
    }
}
