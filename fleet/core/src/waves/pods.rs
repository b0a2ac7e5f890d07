//! DaemonSets: compares the new Pod of a node with the one that it has replaced.

use std::collections::BTreeSet;

use super::{Activity, Member, Progress, Record, Settings};

/// The cause for which a node is skipped that is no worse with the revision.
const BROKEN_BEFORE: &str = "its Pod failed before the update too";

/// The state of a DaemonSet's Pod, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It serves, or still has time to start.
    Good,
    /// It is ready, but its work fails.
    Failing,
    /// It crashes, or is not ready.
    Down,
}

/// The problem of a node whose Pod crashes or is not ready.
pub(super) const READINESS: &str = "readiness";
/// The names of the faults in a record.
const FAULTS: [(Health, &str); 2] = [(Health::Failing, "work"), (Health::Down, READINESS)];

/// A state of a ready Pod that holds a rollout back, unless the Pod before it had the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiver {
    NotListening,
    ClientsGiveUp,
}

/// Their names in a record.
const WAIVERS: [(Waiver, &str); 2] = [(Waiver::NotListening, "listening"), (Waiver::ClientsGiveUp, "patience")];

/// Returns the [problems](super::Member::problems) of a node. `old` is the state of its old Pod, if that has a completed
/// revision. Any other Pod may owe its faults to its revision, so what the record knows remains.
pub fn problems(stored: &Record, node: &str, old: Option<(Health, Option<Waiver>)>) -> Vec<String> {
    let health = old.map_or_else(|| before(stored, node), |(health, _)| health);
    let faults = FAULTS.iter().filter(|(level, _)| *level <= health).map(|(_, name)| name);
    let applies = |waiver| old.map_or_else(|| is_waived(stored, node, waiver), |(_, own)| own == Some(waiver));
    let waivers = WAIVERS.iter().filter(|(waiver, _)| applies(*waiver)).map(|(_, name)| name);
    faults.chain(waivers).map(|name| (*name).to_owned()).collect()
}

/// Checks whether a node's Pod was in this state when its update began.
pub fn is_waived(stored: &Record, node: &str, waiver: Waiver) -> bool {
    WAIVERS.iter().any(|(known, name)| *known == waiver && stored.had(node, name))
}

/// Returns the progress of a node with a new Pod. One that fails no worse than before says nothing about the revision.
pub fn compare(stored: &Record, node: &str, activity: Activity, health: Health, progress: Progress) -> Progress {
    let before = before(stored, node);
    // A stopped Pod shows no faults, but has them until it passes a pause.
    let is_unproven = activity == Activity::Stopped && stored.watched.contains_key(node);
    let health = if is_unproven { health.max(before) } else { health };
    let is_unchanged = health != Health::Good && health <= before;
    if is_unchanged { Progress::Skipped(BROKEN_BEFORE.to_owned()) } else { progress }
}

/// Limits a rollout to the nodes whose configuration it changes. The `unaffected` ones are no evidence for it.
pub(super) fn narrow(members: &mut [Member<'_>], settings: &mut Settings, unaffected: &BTreeSet<&str>) {
    let site_count = confine(members.iter().filter(|member| !unaffected.contains(member.name)), settings);
    for member in members.iter_mut().filter(|it| unaffected.contains(it.name) && it.progress != Progress::Exempt) {
        // If no node can get the change, there is nothing to wait for.
        member.progress = if site_count == 0 { Progress::Updated } else { Progress::Exempt };
    }
}

/// Adapts the settings to the Sites of some members, and counts those. A single Site needs no approval.
pub(super) fn confine<'a>(members: impl Iterator<Item = &'a Member<'a>>, settings: &mut Settings) -> usize {
    let affected = members.filter(|member| !matches!(member.progress, Progress::Exempt | Progress::Skipped(_)));
    let sites: BTreeSet<String> = affected.map(Member::wave_name).collect();
    settings.first_sites.retain(|site| sites.contains(site));
    settings.approval &= sites.len() > 1;
    sites.len()
}

/// Returns the health that a node's Pod had when its update began.
pub fn before(stored: &Record, node: &str) -> Health {
    FAULTS.iter().rev().find(|(_, name)| stored.had(node, name)).map_or(Health::Good, |(level, _)| *level)
}
