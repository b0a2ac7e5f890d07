//! Claims whose data the backups omit. These are notes, because the data may be disposable or saved by other means.
//! Only a long wait of the automatic uploads, and damaged files in a backup, are warnings.

use crate::findings::Findings;
use crate::report::{Problem, Ref};
use crate::snapshot::Snapshot;
use crate::text::{count, some};
use dhow_api::{Tree, meta};
use dhow_replication::REPLICATED_DRIVER;
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// How much older than the last backup one with volumes may be. A daily timer alternates with the backups on disk.
const RECENT_MS: u64 = 36 * 3_600_000;

/// The longest wait for a volume. It covers a shop that closes from Thursday evening to Tuesday morning.
const WAIT_DAYS_MAX: u64 = 5;

/// Claims with the times of their last copies, the oldest first.
type Copies = BTreeSet<(Option<Time>, Ref)>;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    let Ok(status) = &cluster.control else { return };
    let members = meta::list(status, "members").iter().filter(|member| member["role"] != "witness");
    let reports: Vec<&Tree> = members.map(|member| &member["volumeBackups"]).collect();
    check_damage(cluster, &reports, found);
    let Some(latest) = meta::time(status, "lastBackup.time") else { return };
    let mut omitted = BTreeSet::new();
    let mut external = BTreeSet::new();
    let mut awaited = Copies::new();
    let mut overdue = Copies::new();
    for volume in cluster.all("PersistentVolume").filter(|volume| volume["status"]["phase"] == "Bound") {
        let [namespace, name] = ["namespace", "name"].map(|field| meta::text(&volume["spec"]["claimRef"], field));
        if !cluster.covers(namespace) {
            continue;
        }
        let copy = reports.iter().filter_map(|report| last_copy(report, volume)).max();
        let since = reports.iter().filter_map(|report| awaited_since(report, volume, copy)).min();
        let claim = Ref::core("PersistentVolumeClaim", namespace, name);
        if !["dhow.dev/local", REPLICATED_DRIVER].contains(&meta::text(volume, "spec.csi.driver")) {
            external.insert(claim);
        } else if let Some(since) = since {
            let is_overdue = cluster.now.ms_since(since) > WAIT_DAYS_MAX * 24 * 3_600_000;
            let list = if is_overdue { &mut overdue } else { &mut awaited };
            list.insert((copy, claim));
        } else if reports.iter().all(|it| it.is_object()) && copy.is_none_or(|time| latest.ms_since(time) > RECENT_MS) {
            // A member that is down or of an earlier release has no report, and may have made such a backup.
            omitted.insert(claim);
        }
    }
    let note = Problem::expected("BackupAwaitsClaims", "The last upload awaits claims")
        .next("Each is uploaded as soon as it can be read, and a restore uses its last copy until then.");
    add_awaited(found, note, awaited);
    let warning =
        Problem::warning("BackupOverdue", format!("Uploads have missed claims for over {WAIT_DAYS_MAX} days"))
            .next("Bring their nodes back, or restore or delete the claims; `dhow volume list` names the nodes.");
    add_awaited(found, warning, overdue);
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

/// Names the damaged files in the last backup of each claim.
fn check_damage(cluster: &Snapshot, reports: &[&Tree], found: &mut Findings) {
    let mut damaged = BTreeMap::new();
    for volume in cluster.all("PersistentVolume").filter(|volume| volume["status"]["phase"] == "Bound") {
        let [namespace, name] = ["namespace", "name"].map(|field| meta::text(&volume["spec"]["claimRef"], field));
        let Some(last) = reports.iter().max_by_key(|report| last_copy(report, volume)) else { return };
        let files = &last["last"]["damaged"][meta::name(volume)];
        if let Some(number) = files["count"].as_u64().filter(|_| cluster.covers(namespace)) {
            let paths = some(meta::strings(files, "paths").map(|path| format!("`{path}`")));
            let line = format!("{} of {namespace}/{name} ({paths})", count(number, "damaged file"));
            damaged.insert(Ref::core("PersistentVolumeClaim", namespace, name), line);
        }
    }
    if !damaged.is_empty() {
        let warning = Problem::warning("BackupHasDamage", "The last backup has damaged files")
            .cause(format!("It has {}.", some(damaged.values())))
            .next("Restore those files from an earlier backup, or delete them. Then take a new backup with volumes.");
        found.add_to(Ref::cluster(), Problem { effects: damaged.into_keys().collect(), ..warning });
    }
}

/// The time of a member's last copy of a volume, manual or automatic.
fn last_copy(report: &Tree, volume: &Tree) -> Option<Time> {
    let is_lacking = meta::list(report, "last.lacking").contains(&volume["metadata"]["name"]);
    let uploaded = match &report["missed"]["volumes"][meta::name(volume)] {
        Tree::Null => time(&report["missed"]["time"]),
        missed => time(&missed["copy"]),
    };
    let last = meta::time(report, "last.time").filter(|_| !is_lacking).max(uploaded);
    last.filter(|_| last >= meta::creation_timestamp(volume))
}

/// The start of a member's wait for a volume, unless any member has made a `copy` since its last upload.
fn awaited_since(report: &Tree, volume: &Tree, copy: Option<Time>) -> Option<Time> {
    let since = time(&report["missed"]["volumes"][meta::name(volume)]["since"])?;
    copy.max(Some(since)).filter(|_| copy < time(&report["missed"]["time"]))
}

fn time(ms: &Tree) -> Option<Time> {
    ms.as_i64().map(Time::from_ms)
}

fn add_awaited(found: &mut Findings, problem: Problem, copies: Copies) {
    let lines = copies.iter().map(|(copy, Ref { namespace, name, .. })| match copy {
        Some(time) => format!("{namespace}/{name}: last copy from {}", time.to_rfc3339()),
        None => format!("{namespace}/{name}: no copy on record"),
    });
    let problem =
        problem.cause(format!("{} could not be read. The oldest: {}.", count(copies.len(), "claim"), some(lines)));
    if !copies.is_empty() {
        let effects = copies.into_iter().map(|(_, claim)| claim).collect();
        found.add_to(Ref::cluster(), Problem { effects, ..problem });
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
