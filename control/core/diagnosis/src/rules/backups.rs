//! Claims whose data the backups omit. These are notes, because the data may be disposable or saved by other means.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, some};
use dhow_api::{Tree, meta};
use dhow_replication::REPLICATED_DRIVER;
use std::collections::BTreeSet;

/// How much older than the last backup one with volumes may be. A daily timer alternates with the backups on disk.
const RECENT_MS: u64 = 36 * 3_600_000;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let Ok(status) = &cluster.control else { return };
    let Some(latest) = meta::time(status, "lastBackup.time") else { return };
    let members = meta::list(status, "members").iter().filter(|member| member["role"] != "witness");
    let reports: Vec<&Tree> = members.map(|member| &member["volumeBackups"]).collect();
    let (mut omitted, mut external) = (BTreeSet::new(), BTreeSet::new());
    for volume in cluster.all("PersistentVolume").filter(|volume| volume["status"]["phase"] == "Bound") {
        let [namespace, name] = ["namespace", "name"].map(|field| meta::text(&volume["spec"]["claimRef"], field));
        if !cluster.covers(namespace) {
            continue;
        }
        let has_it = |report: &Tree| {
            let time = meta::time(report, "last.time").filter(|time| latest.ms_since(*time) <= RECENT_MS);
            time >= meta::creation_timestamp(volume)
                && !meta::list(report, "last.lacking").contains(&volume["metadata"]["name"])
        };
        let claim = Ref::core("PersistentVolumeClaim", namespace, name);
        if !["dhow.dev/local", REPLICATED_DRIVER].contains(&meta::text(volume, "spec.csi.driver")) {
            external.insert(claim);
        } else if reports.iter().all(|report| report.is_object() && !has_it(report)) {
            // A member that is down or of an earlier release has no report, and may have made such a backup.
            omitted.insert(claim);
        }
    }
    if !omitted.is_empty() {
        let last = reports.iter().filter_map(|report| meta::time(report, "last.time")).max();
        let last = last.map(|time| format!(" The last backup with volumes began at {}.", time.to_rfc3339()));
        let note = Problem::expected("BackupOmitsClaims", "Backups omit claims")
            .cause(format!(
                "No recent backup on record has the data of {}.{}",
                named(&omitted),
                last.unwrap_or_default()
            ))
            .next(advice(&reports));
        found.add_to(Ref::cluster(), Problem { effects: Vec::from_iter(omitted), ..note });
    }
    if !external.is_empty() {
        let note = Problem::expected("BackupOmitsExternal", "Backups omit external storage")
            .cause(format!("Only local and replicated volumes can be included, not {}.", named(&external)))
            .next("Back up that storage with its own tools.");
        found.add_to(Ref::cluster(), Problem { effects: Vec::from_iter(external), ..note });
    }
}

fn named(claims: &BTreeSet<Ref>) -> String {
    let names = claims.iter().map(|claim| format!("{}/{}", claim.namespace, claim.name));
    format!("{} ({})", count(claims.len(), "claim"), some(names))
}

fn advice(reports: &[&Tree]) -> String {
    let rest = match reports.iter().find_map(|report| report["options"].as_str()) {
        _ if reports.iter().any(|report| report["automatic"] == true) => "or wait for the next automatic upload",
        Some(options) => &format!("and for automatic backups set {options}"),
        None => "and repeat that from a daily timer",
    };
    format!("Run `dhow backup FILE --volumes`, {rest}.")
}
