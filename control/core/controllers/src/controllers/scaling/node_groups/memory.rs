//! State that node group decisions keep between reconciles.

use super::group::{Group, MemberState};
use dhow_state::Key;
use dhow_types::{Backoff, Time};
use std::collections::BTreeMap;

/// Delay before a group may grow again after its nodes failed to register.
const BACKOFF: Backoff = Backoff::from_ms(300_000, 1_800_000);

/// The past of all node groups. A new leader begins without, so that everything is waited for anew.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeGroupMemory {
    /// When the groups are looked at next, if something has happened.
    pub(super) due: Option<Time>,
    /// When a group grew last.
    pub(super) grown: Option<Time>,
    pub(super) groups: BTreeMap<Key, GroupHistory>,
    /// Nodes that are not needed, and since when.
    pub(super) unneeded: BTreeMap<String, Time>,
    /// Where those begin that take turns in being looked at.
    pub(super) turn: usize,
    /// What was said last about an object, by its UID.
    pub(super) told: BTreeMap<String, String>,
}

/// The past of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupHistory {
    awaited: Option<Awaited>,
    /// How often in a row nodes did not come.
    failures: u32,
    rests_until: Time,
}

/// Nodes that are on their way.
#[derive(Clone, Copy, Debug)]
struct Awaited {
    /// Since when none has come, and no further one was asked for.
    since: Time,
    ready: i64,
    wanted: i64,
}

impl NodeGroupMemory {
    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.groups.len() + self.unneeded.len() + self.told.len()
    }
}

impl GroupHistory {
    pub(super) fn is_in_backoff(&self, now: Time) -> bool {
        now < self.rests_until
    }

    /// Follows the nodes that are on their way. `true` if they have not come in time: the group rests then.
    pub(super) fn follow(&mut self, now: Time, group: &Group<'_>) -> bool {
        let ready = group.count(MemberState::Ready);
        let wanted = group.wanted;
        if group.upcoming() == 0 {
            if self.awaited.take().is_some() {
                self.failures = 0;
            }
            return false;
        }
        let awaited = self.awaited.get_or_insert(Awaited { since: now, ready, wanted });
        if ready > awaited.ready || wanted > awaited.wanted {
            awaited.since = now;
        }
        (awaited.ready, awaited.wanted) = (ready, wanted);
        if now.ms_since(awaited.since) < group.options.provision_ms {
            return false;
        }
        self.awaited = None;
        let rest_ms = BACKOFF.delay_ms(self.failures);
        self.failures = self.failures.saturating_add(1);
        self.rests_until = now + rest_ms;
        true
    }
}
