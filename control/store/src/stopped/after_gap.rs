//! Applies the writes that follow lost log entries.
//!
//! Their preconditions can refer to the lost writes, and to revisions that can no longer be counted. Each write was
//! planned against the real state and holds whole objects, so its precondition is trusted, unless the intact entries
//! show that it lost a race.

use dhow_state::{Expect, Key, Op, State, Txn};
use dhow_types::Revision;
use std::collections::BTreeMap;

pub(super) struct AfterGap {
    /// The last revision before the first gap.
    intact: Revision,
    /// The objects that were written since the last gap, each with a revision that it has certainly left behind.
    written: BTreeMap<Key, Revision>,
}

impl AfterGap {
    pub(super) fn new(intact: Revision) -> Self {
        Self { intact, written: BTreeMap::new() }
    }

    pub(super) fn apply(&mut self, state: &mut State, index: u64, txn: Txn) {
        let ops = txn.ops.iter().filter_map(|op| self.adapt(state, op.clone())).collect();
        if state.apply(index, &Txn { ops }).is_err() {
            return;
        }
        for op in &txn.ops {
            let left = self.written.entry(op.key().clone()).or_insert(self.intact);
            if let Expect::At(revision) = op.expect() {
                *left = revision.max(*left);
            }
        }
    }

    /// Drops a precondition that cannot be checked, and the deletion of an object that a lost write created.
    fn adapt(&self, state: &State, mut op: Op) -> Option<Op> {
        let adapted = match (op.expect(), self.written.get(op.key())) {
            (Expect::At(revision), _) if revision <= self.intact => return Some(op),
            (Expect::At(revision), Some(left)) if revision > *left => Expect::Present,
            (_, Some(_)) => return Some(op),
            (_, None) => Expect::Any,
        };
        if adapted == Expect::Any && matches!(op, Op::Delete { .. }) && state.get(op.key()).is_none() {
            return None;
        }
        let (Op::Put { expect, .. } | Op::Delete { expect, .. }) = &mut op;
        *expect = adapted;
        Some(op)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Expect::{Absent, Any, Present};
    use dhow_state::{HistoryMax, Object};

    /// A write as its precondition and its value. An empty value deletes.
    type Write = (Expect, &'static str);

    fn op(name: &str, (expect, value): Write) -> Op {
        let key = Key::new("pods", "a", name);
        match value {
            "" => Op::Delete { key, expect, last: None },
            _ => Op::Put { key, value: format!(r#"{{"metadata":{{}},"v":"{value}"}}"#).into(), expect, expires: None },
        }
    }

    #[test]
    fn a_write_is_applied_unless_it_is_known_to_have_lost_a_race() {
        let at = |revision| Expect::At(Revision(revision));
        // Before the gap, `old` is at revision 5 of 10, and `new` does not exist.
        let cases: [(&str, &[Write], &str); 11] = [
            ("old", &[(at(5), "a")], "a"),
            ("old", &[(at(4), "a")], "before"),
            ("old", &[(at(12), "a"), (at(20), "b")], "b"),
            ("old", &[(at(12), "a"), (at(12), "b")], "a"),
            ("old", &[(Any, "a"), (at(5), "b")], "a"),
            ("old", &[(Absent, "a"), (Absent, "b")], "a"),
            ("old", &[(Present, ""), (at(12), "b")], ""),
            ("old", &[(at(12), ""), (Absent, "a"), (at(21), "b")], "b"),
            ("new", &[(at(12), "a")], "a"),
            ("new", &[(at(3), "a")], ""),
            ("new", &[(at(12), ""), (at(12), "a")], ""),
        ];
        for (name, writes, want) in cases {
            let json = r#"{"metadata":{"resourceVersion":"5"},"v":"before"}"#;
            let old = Object::restore(Key::new("pods", "a", "old"), Revision(5), json.into()).unwrap();
            let mut state = State::restore(HistoryMax::default(), 10, Revision(1_000), [old]);
            let mut after_gap = AfterGap::new(Revision(10));
            for (index, write) in (20..).zip(writes) {
                after_gap.apply(&mut state, index, Txn::one(op(name, *write)));
            }
            let found = state.get(&Key::new("pods", "a", name)).map(|object| object.tree());
            assert_eq!(found.as_ref().map_or("", |tree| tree["v"].as_str().unwrap()), want, "{name}: {writes:?}");
        }
    }
}
