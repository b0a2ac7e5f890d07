//! Objects of an older cluster that an upgrade to this release affects, and devices whose upgrade is incomplete.
//! The checks come from the table of changes, `docs/changes.yaml`.

mod checks;
mod detectors;

use super::control::{release, releases};
use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, some};
use checks::CHECKS;
use dhow_api::{Tree, meta};
use dhow_fleet::Report;
use std::collections::BTreeSet;

/// A change between releases that has a detector.
struct Check {
    /// The first release with the change.
    since: (u32, u32),
    kinds: &'static [&'static str],
    affects: fn(&Snapshot, &Tree) -> bool,
    effect: &'static str,
    next: &'static str,
}

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    check_starters(cluster, found);
    let Some(oldest) = cluster.control.iter().flat_map(releases).min() else { return };
    let pending = || CHECKS.iter().filter(|change| oldest < change.since);
    let kinds: BTreeSet<&str> = pending().flat_map(|change| change.kinds).copied().collect();
    for kind in kinds {
        for object in cluster.all(kind) {
            let changes = pending().filter(|change| change.kinds.contains(&kind) && (change.affects)(cluster, object));
            let (effects, steps): (Vec<&str>, Vec<&str>) = changes.map(|change| (change.effect, change.next)).unzip();
            if !effects.is_empty() {
                let problem =
                    Problem::expected("UpgradeAffects", "An upgrade to the release of this command affects it");
                found.add(object, problem.cause(effects.join(" ")).next(steps.join(" ")));
            }
        }
    }
}

/// An update does not replace the installed binary, so the node's version alone would suggest that it is protected.
fn check_starters(cluster: &Snapshot, found: &mut Findings) {
    let is_old =
        |report: Report| report.installed < report.version && release(report.installed.as_str()) < Some((0, 5));
    let agents = cluster.all("Node").filter(|node| meta::label(node, dhow_fleet::FIRMWARE_LABEL).is_none());
    let nodes: Vec<&Tree> = agents.filter(|node| Report::of(node).is_some_and(is_old)).collect();
    let Some((first, others)) = nodes.split_first() else { return };
    let number = count(nodes.len(), "node");
    let names = some(nodes.iter().map(|node| meta::name(node)));
    let mut problem = Problem::expected("OldStarter", "The installed binary is older than 0.5")
        .cause(format!("{number} ({names}) cannot go back from an agent update that loses contact after its trial."))
        .next("Install the current release on each machine before the next update.");
    problem.affects.extend(others.iter().map(|node| Ref::of(node)));
    found.add(first, problem);
}
