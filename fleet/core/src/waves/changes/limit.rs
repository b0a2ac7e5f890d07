//! The limit on similar changes. It keeps a slow script from giving bad settings to every device, one at a time.

use std::collections::{BTreeMap, BTreeSet};

use super::{Fleet, Round};
use crate::waves::config::Change;
use crate::waves::{Member, Phase, Status};

/// The changes of the same keys that may be on trial or halted at once. Further ones wait.
pub const CHANGES_MAX: usize = 5;
/// The edits of a change whose keys are compared, because each needs two objects to be parsed.
const COMPARED_MAX: usize = 64;

/// Returns the keys that each change edits, unless there are too few changes for any to wait.
pub(super) fn keys(fleet: &Fleet<'_>) -> BTreeMap<u64, BTreeSet<String>> {
    let keys_of = |change: &Change| {
        let edits = change.edits.iter().take(COMPARED_MAX);
        edits.flat_map(|(object, edit)| (fleet.keys)(object, edit)).collect::<BTreeSet<String>>()
    };
    let changes = fleet.ledger.changes.iter().filter(|_| fleet.ledger.changes.len() > CHANGES_MAX);
    changes.map(|(number, change)| (*number, keys_of(change))).collect()
}

impl Round<'_> {
    /// Returns the phase and the message of a change that the limit keeps from beginning.
    pub(super) fn check_limit(&self, number: u64, members: &[Member<'_>]) -> Option<(Phase, String)> {
        let keys = self.keys.get(&number)?;
        let is_similar = |other: &u64| self.keys.get(other).is_some_and(|other| !other.is_disjoint(keys));
        let similar = self.status.changes.iter().filter(|(other, _)| is_similar(other)).map(|(_, status)| status);
        let busy: Vec<&Status> = similar.filter(|it| is_on_trial(it) || has_harmed(it)).collect();
        if busy.len() < CHANGES_MAX || self.is_repair(members) {
            return None;
        }
        let halted = busy.iter().filter(|it| has_harmed(it)).take(CHANGES_MAX);
        let halted: Vec<&str> = halted.map(|it| it.record.revision.as_str()).collect();
        if halted.len() < CHANGES_MAX {
            return Some((
                Phase::Waiting,
                format!("{CHANGES_MAX} changes of the same keys are on trial or have halted"),
            ));
        }
        let names = halted.join(", ");
        let why = format!("{names} have halted with the same keys; it begins when one is corrected, undone or resumed");
        Some((Phase::Blocked, why))
    }

    /// Returns whether a change is only for Sites that earlier settings have broken.
    fn is_repair(&self, members: &[Member<'_>]) -> bool {
        let broken = members.iter().filter(|member| self.has_bad_settings(member.name));
        let sites: BTreeSet<String> = broken.map(Member::wave_name).collect();
        members.iter().all(|member| sites.contains(&member.wave_name()))
    }
}

fn is_on_trial(change: &Status) -> bool {
    let is_running = matches!(change.phase, Phase::Progressing | Phase::Observing) && !change.record.waves.is_empty();
    is_running || !change.record.silent.is_empty()
}

fn has_harmed(change: &Status) -> bool {
    change.phase == Phase::Halted || (change.phase == Phase::Blocked && !change.record.silent.is_empty())
}
