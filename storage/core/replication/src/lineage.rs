//! The identity and position of a node's data, and the comparison that precedes its replacement or removal.
//!
//! The record says which nodes should have all confirmed data. It cannot know that a disk was rolled back or swapped. So
//! each time a node starts to lead, it begins a [`Run`] with a random ID at the [`Point`] of its data. Runs form a tree,
//! and data may be given up for the data of a descendant.

use serde::{Deserialize, Serialize};

use crate::{Record, Seq};

/// Maximum runs that a primary remembers. A copy that is older than all of them is set aside.
pub const RUNS_MAX: usize = 24;
/// Set in the ID of every run. A primary of a release without runs puts its epoch in that place.
const RUN_BIT: u64 = 1 << 63;

/// The position of some data: the last change that it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub run: u64,
    pub seq: Seq,
}

impl Point {
    /// The position of data of unknown origin, which no other data includes.
    pub const FOREIGN: Self = Self { run: RUN_BIT, seq: 0 };
}

/// The changes of one primary between one [`Out::Lead`](crate::Out::Lead) and its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Run {
    id: u64,
    from: Point,
    /// The generation and epoch in which it began.
    term: (u64, u64),
    /// True if `from` is known to include all that was confirmed in earlier terms.
    proven: bool,
}

/// The runs that a node knows, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(Vec<Run>);

impl Lineage {
    /// Begins a run on the data at `from`, and returns its ID. Only its ancestors are kept.
    pub fn begin(&mut self, from: Point, record: &Record, is_proven: bool, random: u64) -> u64 {
        let id = random | RUN_BIT | 1;
        // A promoted copy may be from a branch that the volume had left, while an older run went on confirming.
        self.0.iter_mut().for_each(|run| run.proven &= !record.forced);
        self.0.push(Run { id, from, term: (record.generation, record.epoch), proven: is_proven });
        self.0 = self.oldest_first(id);
        id
    }

    /// Returns the lineage of a copy at `point`. Unlike that of a primary, it covers no later change of the same run.
    #[must_use]
    pub fn ending_at(mut self, point: Point, record: &Record) -> Self {
        self.begin(point, record, false, 0);
        self
    }

    /// Adds the runs of a primary. Those of the data at `own` are kept, because the catch-up may not complete.
    pub fn follow(&mut self, own: Option<Point>, primary: &Self) {
        let offered = primary.0.last().map_or_else(Vec::new, |run| primary.oldest_first(run.id));
        self.0 = own.map_or_else(Vec::new, |own| self.oldest_first(own.run));
        self.0.retain(|run| offered.iter().all(|other| other.id != run.id));
        self.0.extend(offered);
    }

    /// Tells whether the primary with this lineage has all confirmed changes of the data at `point`, whose node knows
    /// the runs `known`. Data from a release without runs cannot be compared, and is left to the record.
    pub fn covers(&self, mut point: Point, known: &Self) -> bool {
        if point.run & RUN_BIT == 0 || self.0.last().is_some_and(|current| current.id == point.run) {
            return true;
        }
        // The term of the newest change that the primary may lack.
        let mut newest = None;
        let mut ancestors = known.ancestors(point.run);
        while point.run != Point::FOREIGN.run {
            let run = ancestors.next();
            if let Some(next) = self.0.iter().find(|next| next.from.run == point.run) {
                let is_prefix = newest.is_none() && point.seq <= next.from.seq;
                return is_prefix || (next.proven && newest.or(run.map(|run| run.term)) < Some(next.term));
            }
            if point.run & RUN_BIT == 0 || self.0.last().is_some_and(|current| current.id == point.run) {
                return newest.is_none();
            }
            let Some(run) = run else { break };
            newest = newest.or((point.seq > 0).then_some(run.term));
            // A primary that was rolled back has an old record too, and may confirm changes that no other node has.
            if newest.is_some() && !run.proven {
                break;
            }
            point = run.from;
        }
        false
    }

    fn ancestors(&self, id: u64) -> impl Iterator<Item = &Run> {
        let find = |id: u64| self.0.iter().find(move |run| run.id == id);
        std::iter::successors(find(id), move |run| find(run.from.run)).take(RUNS_MAX)
    }

    fn oldest_first(&self, id: u64) -> Vec<Run> {
        let mut runs: Vec<Run> = self.ancestors(id).copied().collect();
        runs.reverse();
        runs
    }
}

#[cfg(test)]
mod tests {
    use dhow_types::NodeName;

    use super::*;

    /// Returns the lineage and the position after a run of `changes` that began at `from`.
    fn after((known, from): &(Lineage, Point), id: u64, epoch: u64, is_proven: bool, changes: Seq) -> (Lineage, Point) {
        let mut lineage = known.clone();
        let record = Record { epoch, ..Record::new(NodeName::new("a"), [], 1, 0) };
        let run = lineage.begin(*from, &record, is_proven, id << 1);
        (lineage, Point { run, seq: changes })
    }

    #[test]
    fn data_is_covered_by_its_descendants_and_by_a_proven_later_primary() {
        let foreign = (Lineage::default(), Point::FOREIGN);
        let released = (Lineage::default(), Point { run: 3, seq: 9 });
        let first = |changes| after(&foreign, 1, 1, false, changes);
        let failover = after(&first(5), 2, 2, true, 1);
        let rollback = after(&first(5), 3, 2, false, 1);
        let distant = (0..=RUNS_MAX as u64).fold(first(5), |data, id| after(&data, 10 + id, 1, false, 1));
        for (case, primary, data, is_covered) in [
            ("same run", &first(9), first(5), true),
            ("prefix", &rollback, first(5), true),
            ("unconfirmed changes", &failover, first(6), true),
            ("unconfirmed run", &failover, after(&first(6), 4, 1, true, 1), true),
            ("run on an old disk", &failover, after(&first(2), 4, 1, false, 1), false),
            ("run without changes", &rollback, after(&first(5), 4, 3, false, 0), true),
            ("earlier release", &rollback, released, true),
            ("rolled back within a run", &rollback, first(6), false),
            ("rolled back before a run", &rollback, after(&first(5), 4, 1, false, 1), false),
            ("later branch", &failover, after(&first(4), 4, 3, true, 1), false),
            ("descendant", &first(5), failover.clone(), false),
            ("another volume", &failover, after(&foreign, 4, 1, false, 1), false),
            ("unknown directory", &failover, foreign.clone(), false),
            ("forgotten run", &distant, first(5), false),
        ] {
            assert_eq!(primary.0.covers(data.1, &data.0), is_covered, "{case}");
        }
    }
}
