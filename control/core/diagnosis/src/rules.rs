//! The rules, with a file for each subject, and the order in which they run.

mod admission;
mod backups;
mod calls;
mod certificates;
mod clients;
mod code;
mod containers;
mod control;
mod deletions;
mod files;
mod fleet;
mod gateways;
mod images;
mod ingresses;
mod mqtt_sessions;
mod nodes;
mod per_device;
mod placement;
mod pods;
mod quick_code;
mod redundancy;
mod references;
mod refusals;
mod replacements;
mod restores;
mod scaling;
mod services;
mod startable;
mod starts;
mod storage;
mod stuck;
mod traffic;
mod upgrade;
mod warnings;
mod workloads;

pub use containers::container_failure;
pub use control::control_problems;
pub use workloads::creation_failure;

use crate::findings::Findings;
use crate::kinds::KINDS;
use crate::report::Report;
use crate::snapshot::{Gap, Snapshot};
use dhow_api::Tree;

/// The time that an object may wait for its controller before that counts as a problem.
const GRACE_MS: u64 = 15_000;

/// Causes come before their effects, so that a later rule can add to the problem that explains what it sees.
const RULES: [fn(&Snapshot, &mut Findings); 28] = [
    control::check,
    nodes::check,
    refusals::check,
    storage::check,
    per_device::check,
    pods::check,
    workloads::check,
    fleet::check,
    references::check,
    scaling::check,
    admission::check,
    ingresses::check,
    gateways::check,
    certificates::check,
    services::check,
    calls::check,
    traffic::check,
    deletions::check,
    startable::check,
    images::check,
    backups::check,
    restores::check,
    mqtt_sessions::check,
    redundancy::check,
    warnings::check,
    files::check,
    upgrade::check,
    quick_code::check,
];

pub fn diagnose(cluster: &Snapshot) -> Report {
    let mut found = Findings::default();
    let namespace = cluster.namespace.as_deref();
    // Sites matter only while one is offline, and requests only for a note.
    let is_needed = |name: &str| !["Site", "CertificateSigningRequest"].contains(&name);
    for kind in KINDS.iter().filter(|kind| kind.is_read_for(namespace) && is_needed(kind.name)) {
        if kind.is_required_for(namespace) || cluster.gap(kind.name) != Some(Gap::Forbidden) {
            found.needs(cluster, kind.name);
        }
    }
    RULES.iter().for_each(|rule| rule(cluster, &mut found));
    found.into_report(cluster)
}

impl Report {
    /// Reports on the control nodes alone, when no objects can be read.
    pub fn without_objects(cluster: &Snapshot, why: &Gap) -> Self {
        let mut found = Findings::default();
        control::check_members(cluster, &mut found);
        found.skip("all objects", why);
        found.into_report(cluster)
    }
}

fn is_new(cluster: &Snapshot, object: &Tree) -> bool {
    cluster.age_ms(object, "metadata.creationTimestamp") < GRACE_MS
}
