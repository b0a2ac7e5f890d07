//! Claims, their copies, volumes and snapshots.

use super::{is_new, nodes};
use crate::findings::Findings;
use crate::report::{Problem, Ref, Severity, View};
use crate::snapshot::{Snapshot, condition, message};
use crate::text::quoted;
use dhow_api::{Tree, meta};
use dhow_health::claim::{Usage, size_of};
use dhow_health::phrase::{MissingData, Phrase};
use dhow_health::{Health, damage};
use dhow_replication::{RECORD_ANNOTATION, Record};
use dhow_types::ColdSort as _;

/// The reasons of `Replicated=False` with which a volume still takes writes.
const STILL_SERVING: [&str; 5] = ["Rebuilding", "Degraded", "TooFewNodes", "Misplaced", "CopyBlocked"];
/// The time after which a snapshot without an error is expected to be ready.
const SNAPSHOT_MS: u64 = 5 * 60_000;

pub(super) fn check(cluster: &Snapshot, found: &mut Findings) {
    for claim in cluster.all("PersistentVolumeClaim") {
        let node = only_node(cluster, claim).filter(|_| cluster.gap("Node").is_none());
        let home = node.map(|name| (name, cluster.get("Node", "", name)));
        if let Some((name, Some(node))) = home.filter(|(_, node)| !node.is_some_and(nodes::is_ready))
            && let Some(outage) = found.fold(Ref::of(claim), &Ref::of(node))
        {
            outage.note(&format!(
                "The only copy of {} is on {name}. Its Pods cannot move to another node.",
                Ref::of(claim)
            ));
        }
        let lost = home.filter(|(_, node)| node.is_none()).map(|(name, _)| {
            Problem::error("ClaimLost", "The claim has lost its node")
                .cause(format!("The only copy of its data was on node `{name}`, which is no longer in the cluster."))
                .next("Let that node join again, or restore the volume from a backup with `dhow restore --volumes`. If its data is no longer needed, delete the claim.")
        });
        let mut problems: Vec<Problem> = unbound(cluster, claim)
            .or(lost)
            .into_iter()
            .chain(damaged(claim))
            .chain(fullness(cluster, claim))
            .collect();
        let is_out_of_sight =
            in_offline_site(cluster, found, claim).is_some_and(|node| found.fold(Ref::of(claim), &node).is_some());
        let is_explained = |problem: &Problem| matches!(problem.code, "VolumeUnavailable" | "VolumeAtOfflineSite");
        problems.extend(copies(claim).filter(|problem| !(is_out_of_sight && is_explained(problem))));
        problems.cold_sort_by_key(|problem| problem.severity);
        for mut problem in problems {
            for pod in cluster.observed.pods_with(claim) {
                problem.affects.insert(cluster.subject_of(pod));
                problem.effects.push(Ref::core("Pod", meta::namespace(claim), &pod.object().key.name));
            }
            found.add(claim, problem.view(View::Events));
        }
    }
    for volume in cluster.all("PersistentVolume").filter(|volume| volume["status"]["phase"] == "Failed") {
        let problem = Problem::warning("VolumeFailed", "The volume cannot be reclaimed")
            .cause(message(&volume["status"]))
            .next("Remove its data yourself, then delete the PersistentVolume.");
        found.add(volume, problem.view(View::Events));
    }
    for snapshot in cluster.all("VolumeSnapshot").filter(|snapshot| !meta::truth(snapshot, "status.readyToUse")) {
        if let Some(problem) = unusable(cluster, snapshot) {
            found.add(snapshot, problem.view(View::Events));
        }
    }
}

fn unusable(cluster: &Snapshot, snapshot: &Tree) -> Option<Problem> {
    let was_taken = meta::at(snapshot, "status.creationTime").is_some();
    let problem = match meta::at(snapshot, "status.error").or(cluster.warnings_of(snapshot).first().copied()) {
        // No workload depends on it, and a claim that waits for it has its own error.
        Some(error) if was_taken => {
            let [namespace, name] = [meta::namespace(snapshot), meta::name(snapshot)].map(quoted);
            let problem = Problem::warning("SnapshotUnavailable", "The snapshot's data is unavailable");
            return Some(problem.cause(message(error)).next(format!(
                "Unless its node returns with intact data, it is lost: backups do not contain snapshots. Remove it \
                 with `kubectl delete volumesnapshot -n {namespace} {name}`, and take a new one."
            )));
        }
        Some(error) => Problem::error("SnapshotFailed", "The snapshot cannot be used").cause(message(error)),
        None if cluster.age_ms(snapshot, "metadata.creationTimestamp") < SNAPSHOT_MS => return None,
        None => Problem::warning("SnapshotPending", "The snapshot is not ready").cause("No driver has completed it."),
    };
    Some(problem.next("Check that its class exists, that its claim is bound, and that the volume's node is ready."))
}

/// Returns the node of a claim's local volume.
pub(super) fn only_node<'a>(cluster: &'a Snapshot, claim: &Tree) -> Option<&'a str> {
    let volume = cluster.get("PersistentVolume", "", meta::text(claim, "spec.volumeName"))?;
    let term = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    term["matchExpressions"][0]["values"][0].as_str().filter(|_| volume["spec"]["csi"]["driver"] == "dhow.dev/local")
}

/// Returns a node of a replicated volume that seems to have no current copy only because its whole Site is offline. It
/// may well be in use there. Control nodes before 0.6 give it the reason `NoCurrentCopy`.
fn in_offline_site(cluster: &Snapshot, found: &mut Findings, claim: &Tree) -> Option<Ref> {
    condition(claim, "Replicated", "False")
        .filter(|state| matches!(meta::text(state, "reason"), "SiteOffline" | "NoCurrentCopy"))?;
    let volume = cluster.get("PersistentVolume", "", meta::text(claim, "spec.volumeName"))?;
    let record = Record::parse(meta::annotation(volume, RECORD_ANNOTATION)?).ok()?;
    let mut nodes = record.members.iter().map(|name| Ref::core("Node", "", name.as_str()));
    let is_closed = |outage: &mut Problem| {
        outage.code == "SiteOffline" || (outage.code == "NodeOffline" && outage.severity == Severity::Note)
    };
    let primary = record.leader().filter(|_| nodes.all(|node| found.explaining(&node).is_some_and(is_closed)))?;
    Some(Ref::core("Node", "", primary.as_str()))
}

/// Explains a `FailedMount` event about a local volume whose directory is gone, as on a replaced machine.
pub(super) fn missing_data(cluster: &Snapshot, pod: &Tree, event: &Tree) -> Option<Problem> {
    let MissingData(volume) = MissingData::find(message(event))?;
    let node = meta::text(pod, "spec.nodeName");
    let claim =
        cluster.within("PersistentVolumeClaim", meta::namespace(pod)).find(|it| it["spec"]["volumeName"] == volume);
    let claim = claim.map(|claim| format!(" (claim `{}`)", meta::name(claim))).unwrap_or_default();
    let is_awaited = |it: &Tree| meta::annotation(it, dhow_health::restore::AWAITED_ANNOTATION).is_some();
    let next = if cluster.get("PersistentVolume", "", volume).is_some_and(is_awaited) {
        "The control node restores it from a backup; see the claim's warning.".to_owned()
    } else {
        format!(
            "Copy the old machine's directory `volumes/{volume}` into the agent's data directory, or use `dhow restore --volumes`. \
             To start with an empty volume instead, run `kubectl annotate pv {} dhow.dev/volume-created-`.",
            quoted(volume)
        )
    };
    let problem = Problem::error("VolumeDataMissing", format!("A volume's data is missing on node {node}"))
        .stated_in(event)
        .cause(format!("Node `{node}` does not have the data of PersistentVolume `{volume}`{claim}, as after a replacement of the machine or its disk."))
        .next(next);
    Some(problem.view(View::Events))
}

fn damaged(claim: &Tree) -> Option<Problem> {
    let state = condition(claim, damage::CONDITION, "True")?;
    let [namespace, name] = [meta::namespace(claim), meta::name(claim)].map(quoted);
    let restore = format!("stop its Pods and run `dhow restore BACKUP --volumes --claim {namespace}/{name} --replace`");
    let problem = match meta::text(state, "reason") {
        damage::COMMITS_LOST => Problem::warning("CommitsLost", "A database may have lost its latest commits").next(format!(
            "Check the node's disk. Later commits are only in the `-wal.recovered` database beside it, if there is one: copy \
             the missing rows from there. Then delete the `.damaged` file, or {restore}. Until then, no backup of the \
             claim replaces an earlier one."
        )),
        damage::FILE_DAMAGED => Problem::error("FileDamaged", "A file is damaged, or was changed outside Dhow").next(format!(
            "Check the node's disk. Unless a good copy repairs the file, replace it from a backup, or {restore}. To accept \
             it as it is, replace it with a copy of itself in a Pod: `cp FILE FILE.new && mv FILE.new FILE`."
        )),
        _ => Problem::error("DatabaseCorrupt", "A database is corrupt").next(format!(
            "Check the node's disk. Unless a good copy takes over, {restore}. Or rename the file to go on \
             without it; save the last good backup first, because new ones will replace it."
        )),
    };
    Some(problem.stated_in(state))
}

fn fullness(cluster: &Snapshot, claim: &Tree) -> Option<Problem> {
    let usage = Usage::of(claim)?;
    let size = size_of(claim)?;
    let percent = u128::from(usage.bytes) * 100 / u128::from(size.max(1));
    let used = format!("It uses {percent}% of its {}", meta::text(claim, "status.capacity.storage"));
    let problem = match usage.health(size, cluster.now) {
        Health::Good => return None,
        Health::Failing if usage.disk_full => {
            let node = only_node(cluster, claim).map_or("its node".to_owned(), |name| format!("node `{name}`"));
            let problem = Problem::error("ClaimFull", "The claim's disk is full")
                .cause(format!("{used}, but the disk of {node} has no room for its writes."))
                .next("Free space on that disk, or use `dhow volume move`. `dhow volume list -A` shows what each claim uses.");
            return Some(problem.since(usage.full_since()));
        }
        Health::Failing => Problem::error("ClaimFull", "The claim is full")
            .cause(format!("{used}, and refuses writes that do not fit."))
            .since(usage.full_since()),
        Health::Degraded if usage.limit.is_some() => Problem::warning("ClaimNearlyFull", "The claim is nearly full")
            .cause(format!("{used}. Writes beyond that size fail.")),
        Health::Degraded => Problem::warning("ClaimNearlyFull", "The claim is larger than its size")
            .cause(format!("{used}. The size is not enforced, so the claim can fill its node's disk.")),
    };
    let [namespace, name] = [meta::namespace(claim), meta::name(claim)].map(quoted);
    Some(problem.next(format!(
        "Delete data, or raise `spec.resources.requests.storage` with `kubectl edit pvc -n {namespace} {name}`."
    )))
}

fn unbound(cluster: &Snapshot, claim: &Tree) -> Option<Problem> {
    let volume = meta::text(claim, "spec.volumeName");
    match meta::text(claim, "status.phase") {
        "Bound" => return None,
        "Lost" => {
            let problem = Problem::error("ClaimLost", "The claim has lost its volume")
                .cause(format!("PersistentVolume `{volume}` is gone, or belongs to another claim."));
            return Some(problem.next("Restore the volume from a backup, or create the claim again."));
        }
        _ => {}
    }
    let name = meta::text(claim, "spec.storageClassName");
    let class = cluster.get("StorageClass", "", name);
    let is_outdated = |event: &Tree| class.is_some() && Phrase::StorageClass.begins(message(event));
    let event = cluster.warnings_of(claim).into_iter().find(|event| !is_outdated(event));
    let is_awaited = class.is_some_and(|class| class["volumeBindingMode"] != "WaitForFirstConsumer")
        || meta::annotation(claim, "volume.kubernetes.io/selected-node").is_some();
    let cause = if volume.is_empty() && !name.is_empty() && class.is_none() && cluster.gap("StorageClass").is_none() {
        format!("StorageClass `{name}` does not exist.")
    } else if let Some(event) = event {
        message(event).to_owned()
    } else if is_new(cluster, claim) {
        return None;
    } else if !volume.is_empty() {
        format!("PersistentVolume `{volume}` does not exist, or does not fit the claim.")
    } else if name.is_empty() {
        "It has no StorageClass, and no PersistentVolume fits it.".to_owned()
    } else if is_awaited {
        let provisioner = class.map(|class| format!(" `{}`", meta::text(class, "provisioner"))).unwrap_or_default();
        format!("The provisioner{provisioner} of StorageClass `{name}` has not created a volume yet.")
    } else {
        return None;
    };
    let next = "Create what is missing, or create the claim again with settings that a StorageClass supports.";
    Some(
        Problem::error("ClaimPending", "The claim has no volume")
            .cause(cause)
            .since(meta::creation_timestamp(claim))
            .next(next),
    )
}

fn copies(claim: &Tree) -> impl Iterator<Item = Problem> {
    let replicated = condition(claim, "Replicated", "False").map(|state| {
        let reason = meta::text(state, "reason");
        let problem = match STILL_SERVING.contains(&reason) {
            true => Problem::warning("UnderReplicated", format!("The volume is not fully replicated ({reason})")),
            false if reason == "SiteOffline" => Problem::expected("VolumeAtOfflineSite", "Its Site is offline"),
            false => Problem::error("VolumeUnavailable", format!("The volume is unavailable ({reason})")),
        };
        problem.stated_in(state).next(match reason {
            "SiteOffline" => "If the Site should be online, check its uplink and its power.",
            "TooFewNodes" => "Add a node that can hold a copy, or use a StorageClass with fewer copies.",
            "Rebuilding" => "Wait for the rebuild. `dhow volume list` shows its progress.",
            _ => "Find the faulty copies with `dhow volume list`, and repair their nodes.",
        })
    });
    let moving = condition(claim, "Moving", "False").map(|state| {
        // A `local` volume that has moved once keeps this condition for faults of its only copy.
        if Phrase::OnlyCopyLost.is_in(message(state)) {
            return Problem::error("VolumeUnavailable", "The volume is unavailable").stated_in(state).next(
                "If `dhow volume list` shows no other copy, restore the data with `dhow restore BACKUP --volumes`.",
            );
        }
        Problem::error("MoveBlocked", "The volume cannot move")
            .stated_in(state)
            .next("Remove the obstacle, or cancel the move with `dhow volume move CLAIM --cancel`.")
    });
    let aside = condition(claim, "CopiesSetAside", "True").map(|state| {
        Problem::warning("CopiesSetAside", "A copy may have data that the volume lacks")
            .stated_in(state)
            .next("Decide whether to keep that copy; see `dhow volume --help`.")
    });
    [replicated, moving, aside].into_iter().flatten()
}
