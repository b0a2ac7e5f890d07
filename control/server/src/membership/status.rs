//! The status of the control nodes, for `dhow member list` and `dhow status`.

use crate::membership::member::Member;
use crate::membership::members::client_of;
use crate::membership::{Membership, hardening, witness};
use dhow_api::{Tree, meta};
use dhow_runtime_contract::code::CodeFormat;
use dhow_store::{Progress, Status};
use dhow_types::Time;
use dhow_types::clocks::{self, SKEW_MAX_MS, SKEW_REPORTED_MS};
use futures_util::future::join_all;
use serde_json::json;
use std::time::Duration;

/// Timeout of a member's report. After it, the member is listed without one.
const ASK: Duration = Duration::from_secs(2);

/// Less free space is reported. The object database is not flushed below 32 MiB, and the log then grows until it fails.
const FREE_BYTES_MIN: u64 = 128 << 20;

/// The backups of one control node.
pub(crate) struct BackupStatus {
    /// `{time, file, bytes}` of the latest, or null.
    pub(crate) last: Tree,
    /// `{last, missed, automatic, options}`: the latest with volumes, those that the last upload has skipped, whether
    /// uploads include them, and how to enable that.
    pub(crate) volumes: Tree,
    /// True if one was uploaded, or stored on another machine, in the last week.
    pub(crate) is_elsewhere: bool,
    /// The interval of the automatic ones.
    pub(crate) every: Option<Duration>,
    /// The places that automatic backups go to, each with the time of its latest.
    pub(crate) targets: Vec<(&'static str, Option<Time>)>,
}

/// The number of entries that a member lacks. Unknown until it has responded to this leader.
pub(crate) fn lag_of(progress: &Progress, status: &Status) -> Option<u64> {
    (progress.matched > 0).then(|| status.last.index.saturating_sub(progress.matched))
}

/// This member's problems, each with its fix.
pub(crate) fn problems(membership: &Membership, status: Option<&Status>) -> Vec<String> {
    let store = &membership.store;
    let mut problems = Vec::new();
    let disk =
        status.map(|status| &status.disk).filter(|disk| disk.why_full.is_some() || disk.free_bytes < FREE_BYTES_MIN);
    if let Some(disk) = disk {
        let dir = membership.dir();
        let free_mib = disk.free_bytes >> 20;
        problems.push(format!("its disk is almost full ({free_mib} MiB free): free space for {}", dir.display()));
    }
    let skews = store.clock.offsets().into_iter().map(|(_, offset)| offset);
    // One other member with a wrong clock is that member's problem.
    let least_skew =
        skews.min_by_key(|offset| offset.unsigned_abs()).filter(|offset| offset.unsigned_abs() > SKEW_REPORTED_MS);
    let skew =
        least_skew.map(|offset| format!("its clock is {} another control node's: check NTP", clocks::describe(offset)));
    let fault = store.clock.fault();
    let outage = store.health.outage.borrow().clone().filter(|_| fault.is_none() && disk.is_none());
    problems.extend(fault.or(skew).into_iter().chain(outage).chain(store.health.duties.failing().into_values()));
    let state = store.replica.state();
    // One namespace is refused at three quarters.
    if let Some((owner, held)) = (state.bytes() > store.bytes_max / 10 * 7).then(|| state.largest_owner()).flatten() {
        let [all, limit, held] = [state.bytes(), store.bytes_max, held].map(|bytes| bytes >> 20);
        problems.push(format!(
            "stored objects take {all} of the {limit} MiB that it allows, {held} of them for {owner}: delete objects, give it more memory, or raise \
             --store-limit"
        ));
    }
    problems
}

/// A member's report for the leader's list.
pub(crate) async fn about_self(membership: &Membership) -> Tree {
    let BackupStatus { last, volumes, is_elsewhere, .. } = (membership.backups)();
    let mut about = json!({
        "id": membership.member.id, "name": membership.member.name, "version": env!("CARGO_PKG_VERSION"),
        "commit": membership.member.commit, "lastBackup": last, "volumeBackups": volumes, "hardening": true,
        "revocation": true, "knownDefaults": dhow_gate::access::defaults::VERSIONS, "hasBackupElsewhere": is_elsewhere,
        "bootId": boot_id(),
    });
    if !membership.member.witness {
        about["compilesFor"] = CodeFormat::ALL.into_iter().flat_map(CodeFormat::versions).collect();
    }
    let ca = membership.certs.ca();
    if ca.has_issued(&membership.certs.identity()) && !witness::has_outdated_admin(membership) {
        about["caGeneration"] = ca.record.generation.into();
    }
    let status = membership.store.replica.status().await.ok();
    about["problems"] = problems(membership, status.as_ref()).into();
    about["backupProblems"] = membership.store.health.backup_problems().into();
    if let Some(status) = status {
        about["databaseBytes"] = status.database_bytes.into();
        about["logBytes"] = status.log_bytes.into();
        about["applied"] = status.applied.index.into();
    }
    about
}

/// Identifies this machine until it restarts, also from inside a container.
pub fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok().map(|id| id.trim().to_owned())
}

/// `{leader, term, members}`, or with `whole` what `/dhow/v1/status` tells too.
pub(crate) async fn list(membership: &Membership, status: &Status, whole: bool) -> Tree {
    let members = membership.known_members();
    let leader = status.leader;
    let progress_of = |member: &Member| status.progress.iter().find(|progress| progress.member == member.id);
    let is_active = |member: &Member| progress_of(member).is_some_and(|progress| progress.active);
    // A member that consensus does not hear may still be able to say why. The record of a witness misses its upgrades.
    let asked = |member: &Member| whole || member.witness || !is_active(member);
    let told = join_all(
        members.iter().map(async |member| if asked(member) { ask(membership, member).await } else { Tree::Null }),
    )
    .await;
    let mut last_backup = Tree::Null;
    let mut rows = Vec::new();
    for (member, about) in members.iter().zip(&told) {
        let progress = progress_of(member);
        let is_self = member.id == membership.member.id;
        let lag = match (is_self, progress) {
            (true, _) => Some(status.last.index.saturating_sub(status.applied.index)),
            (false, Some(progress)) => lag_of(progress, status),
            (false, None) => None,
        };
        let reachable = is_self || progress.map_or(!about.is_null(), |progress| progress.active);
        let mut row = json!({
            "id": member.id,
            "name": member.name,
            "address": member.url(),
            "role": role_of(member, status),
            "reachable": reachable,
            "lag": lag,
            "version": about["version"].as_str().unwrap_or(&member.version),
            "commit": if about.is_null() { member.commit.as_deref() } else { about["commit"].as_str() },
            "problems": if about.is_null() { clock_problem(membership, member) } else { about["problems"].clone() },
        });
        if whole {
            for field in [
                "databaseBytes",
                "logBytes",
                "lastBackup",
                "backupProblems",
                "volumeBackups",
                "hasBackupElsewhere",
                "compilesFor",
            ] {
                row[field] = about[field].clone();
            }
            let time = |backup: &Tree| meta::text(backup, "time").to_owned();
            if time(&about["lastBackup"]) > time(&last_backup) {
                last_backup = about["lastBackup"].clone();
            }
        }
        rows.push(row);
    }
    if !whole {
        return json!({"leader": leader, "term": status.term, "members": rows});
    }
    let leader = members.iter().find(|member| Some(member.id) == leader);
    json!({
        "leader": leader.map(|leader| json!({"id": leader.id, "name": leader.name, "address": leader.url()})),
        "term": status.term,
        "revision": status.revision.0,
        "objects": status.objects,
        "members": rows,
        "lastBackup": last_backup,
        "hardeningProblems": hardening::problems(membership, &members, &told),
        "refusedMachines": dhow_gate::devices::refused(&membership.store.view(), crate::clock::now()),
    })
}

/// The problems of a member that cannot be asked, if its clock is the reason: its certificate is then not valid here.
fn clock_problem(membership: &Membership, member: &Member) -> Tree {
    let mut offsets = membership.store.clock.offsets().into_iter();
    let found = offsets.find(|(id, offset)| *id == member.id && offset.unsigned_abs() > SKEW_MAX_MS);
    let own = &membership.member.name;
    json!(found.map(|(_, offset)| [format!("its clock is {} that of {own}: check NTP", clocks::describe(-offset))]))
}

pub(crate) async fn ask(membership: &Membership, member: &Member) -> Tree {
    if member.id == membership.member.id {
        return about_self(membership).await;
    }
    let Ok(client) = client_of(membership, member) else { return Tree::Null };
    match tokio::time::timeout(ASK, client.get("/dhow/v1/members/self")).await {
        Ok(Ok(about)) => about,
        _ => Tree::Null,
    }
}

fn role_of(member: &Member, status: &Status) -> &'static str {
    let votes = status.members.voters.contains(&member.id);
    match () {
        () if status.leader == Some(member.id) => "leader",
        () if votes && member.witness => "witness",
        () if votes => "voter",
        () => "learner",
    }
}
