//! The cluster autoscaler: grows node groups for unschedulable Pods and shrinks them when nodes are not needed.
//!
//! `group` parses a group from its object, and `template` describes its next node. `grow` and `shrink` simulate their
//! decisions on a copy of the scheduler's account. The object's own controller creates and deletes the machines.
//! `drain` evicts the Pods of nodes that are being removed.

mod drain;
mod group;
mod grow;
mod memory;
mod residents;
mod shrink;
mod template;

pub(crate) use drain::CONTROLLER as DRAIN;
pub(crate) use memory::NodeGroupMemory;
pub(crate) use residents::SAFE_TO_EVICT;

use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{ConditionStatus, Node, Pod};
use dhow_state::Key;
use group::Group;

/// How often the groups are looked at, as Kubernetes has it…
const PERIOD_MS: u64 = 10_000;
/// …and how soon after something has happened. Pods that come together are looked at together.
const GATHER_MS: u64 = 1_000;
/// If more nodes than so many, and more than this share of all, are not ready, the fault is more likely ours than theirs.
const UNREADY_MAX: usize = 3;
const UNREADY_PERCENT_MAX: usize = 45;

pub(crate) const CONTROLLER: Controller = Controller { name: "cluster-autoscaler", wakes, reconcile };

fn wakes(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let has_no_place = |pod: &std::sync::Arc<Pod>| pod.node.is_none() && pod.unschedulable.is_some();
    let matters = match seen.views::<Pod>() {
        (old, Some(pod)) if has_no_place(pod) => !old.is_some_and(has_no_place),
        (Some(_), _) | (_, Some(_)) => drain::has_left(cache, seen),
        (None, None) => group::is_group(cache, seen) || drain::begins(seen),
    };
    if matters {
        // All groups are one matter: they compete for the same pods.
        wake(Key::new("nodegroups", "", ""));
    }
}

/// One look at all groups.
struct Round<'a> {
    ctx: &'a Ctx<'a>,
    groups: Vec<Group<'a>>,
    memory: NodeGroupMemory,
    plan: Plan,
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let mut faults = Vec::new();
    let groups = group::all(ctx.cache, ctx.now, &mut faults);
    if groups.is_empty() && faults.is_empty() {
        let is_known = ctx.node_groups.len() > 0;
        return Plan { node_groups: is_known.then(NodeGroupMemory::default), ..Plan::default() };
    }
    let mut memory = ctx.node_groups.clone();
    let due = *memory.due.get_or_insert(ctx.now + GATHER_MS);
    if ctx.now < due {
        let wait_ms = due.ms_since(ctx.now);
        return Plan { again_in_ms: Some(wait_ms), node_groups: Some(memory), ..Plan::default() };
    }
    memory.due = None;
    let mut round = Round { ctx, groups, memory, plan: Plan::default() };
    faults.into_iter().for_each(|fault| round.tell(fault));
    round.keep_limits();
    if is_disturbed(ctx.cache) {
        round.memory.unneeded.clear();
    } else {
        round.release_drained();
        let mut simulation = ctx.scheduler.simulate(ctx.cache);
        if !round.grow(&mut simulation) {
            round.shrink(&mut simulation);
        }
    }
    round.finish()
}

/// Whether so many nodes are not ready that nothing should follow from it.
fn is_disturbed(cache: &Cache) -> bool {
    // Nodes of a site are expected to be offline.
    let all = || cache.all::<Node>("").filter(|node| cache.profile_of(node).is_none());
    let nodes = all().count();
    let unready = all().filter(|node| node.ready == Some(ConditionStatus::Unknown)).count();
    unready > UNREADY_MAX && unready * 100 > UNREADY_PERCENT_MAX * nodes
}

impl Round<'_> {
    /// Keeps each group above its minimum, and gives up nodes that have not come.
    fn keep_limits(&mut self) {
        let cache = self.ctx.cache;
        let now = self.ctx.now;
        let known: Vec<Key> = self.groups.iter().map(|group| group.object.key.clone()).collect();
        self.memory.groups.retain(|key, _| known.contains(key));
        for group in &mut self.groups {
            group.leaving.retain(|name| cache.named::<Node>(name).is_some());
            group.wanted = group.wanted.max(group.min);
            let missing = group.upcoming();
            if self.memory.groups.entry(group.object.key.clone()).or_default().follow(now, group) {
                group.wanted = (group.wanted - missing).max(group.min);
                let seconds = group.options.provision_ms / 1000;
                let message = format!("{missing} nodes of {} did not register within {seconds} s", group.words());
                self.plan.notes.push(Note::warning(group.object, "ScaleUpTimedOut", message));
            }
        }
    }

    /// Says something once, and again only after something else was said of the same object.
    fn tell(&mut self, note: Note) {
        let last = self.memory.told.insert(note.about.index.uid.clone(), note.message.clone());
        if last.as_ref() != Some(&note.message) {
            self.plan.notes.push(note);
        }
    }

    fn finish(mut self) -> Plan {
        let cache = self.ctx.cache;
        self.memory.told.retain(|uid, _| cache.by_uid(uid).is_some());
        for write in self.groups.iter().filter_map(Group::write) {
            self.plan.write(write);
        }
        self.plan.node_groups = Some(self.memory);
        self.plan.again_in(PERIOD_MS);
        self.plan
    }
}
