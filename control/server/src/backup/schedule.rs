//! Makes the automatic backups: on this member's disk, and in its bucket.

use crate::backup::{
    Backups, VolumeAccess, file, late, pieces,
    retention::Plan,
    s3, stored,
    summary::BackupSummary,
    verify::{VolumeList, verify_with},
    volumes::Found,
};
use crate::clock::now;
use crate::images::{self, Images};
use crate::membership::Membership;
use crate::store::health::{CHECKING_UPLOADS, UPLOADING_BACKUP, WRITING_BACKUP};
use dhow_api::{Tree, meta};
use dhow_s3::Bucket;
use dhow_state::Key;
use dhow_types::{Chain, Time};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// The time in which a member that starts stores its options, which the upload is to have.
const OPTIONS_WAIT: Duration = Duration::from_secs(2);
/// The first one on the disk is made so long after a start: a member that is started to try something out needs none.
const FIRST_AFTER: Duration = Duration::from_secs(600);

/// After one that failed, for want of room above all.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// The time after a start in which an upload waits for volumes that cannot be read: the nodes need some to connect.
const NODES_WAIT_MAX: Duration = Duration::from_secs(60);

/// Makes backups for as long as this member runs.
pub(crate) async fn run(backups: Arc<Backups>, images: Arc<Images>, access: VolumeAccess) {
    let Some(every) = backups.config.every else { return };
    let membership = &*images.membership;
    let first = until_due(&backups.last_made(), every).unwrap_or(FIRST_AFTER.min(every));
    let on_disk = repeat(membership, WRITING_BACKUP, (first, every), || write(&backups, membership), || async {});
    let in_bucket = async {
        let Some(bucket) = &backups.bucket else { return };
        // The first upload is almost at once, so that a mistake in the settings shows.
        let first = until_due(&backups.last_uploaded(), every).unwrap_or_default().max(OPTIONS_WAIT.min(every));
        let settled = Instant::now() + NODES_WAIT_MAX;
        let make = || upload(&backups, bucket, &images, &access, settled);
        let fetch_missed = || async {
            // After a start, the objects may be out of date.
            while membership.store.barrier().await.is_err() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            if let Ok(folder) = folder(bucket, membership) {
                late::fetch_all(&backups, &folder, &access).await;
            }
        };
        repeat(membership, UPLOADING_BACKUP, (first, every), make, fetch_missed).await;
    };
    membership.store.background_stop.or(async { tokio::join!(on_disk, in_bucket) }).await;
}

fn until_due(last: &Tree, every: Duration) -> Option<Duration> {
    meta::time(last, "time").map(|time| every.saturating_sub(Duration::from_millis(now().ms_since(time))))
}

/// Runs `make` on its schedule, and after every change of an encryption key that backups do not contain.
/// `meanwhile` runs in each pause.
async fn repeat<F: Future<Output = Result<(), String>>, G: Future<Output = ()>>(
    membership: &Membership,
    task: &'static str,
    (mut pause, every): (Duration, Duration),
    make: impl Fn() -> F,
    meanwhile: impl Fn() -> G,
) {
    let mut rekeyed = membership.rekeyed.subscribe();
    loop {
        tokio::select! {
            _due_or_rekeyed = tokio::time::timeout(pause, rekeyed.changed()) => {}
            () = async { meanwhile().await; std::future::pending().await } => {}
        }
        let store = &membership.store;
        // An empty backup would push out a useful one, and so would one with a wrong time in its name.
        let is_empty = store.replica.state().is_empty();
        let made = match store.clock.fault() {
            Some(why) => Err(why),
            None if is_empty => Err("this control node has no objects yet".to_owned()),
            None => make().await,
        };
        pause = if made.is_ok() { every } else { RETRY_AFTER.min(every) };
        let failure = made.err().map(|why| format!("{task} failed: {why}; fix that, or restart to retry at once"));
        store.health.report(task, failure);
    }
}

async fn write(backups: &Arc<Backups>, membership: &Membership) -> Result<(), String> {
    let snapshot = membership.store.replica.snapshot().await;
    let writer = backups.clone();
    let keys = Some(membership.store_keys.encryption.clone());
    let written = dhow_tasks::spawn_blocking(move || writer.write(snapshot, now(), keys))
        .await
        .map_err(|error| error.to_string())?;
    let file = written.map_err(|error| format!("`{}`: {}", backups.dir.display(), Chain(&error)))?;
    info!(file = %file.display(), "wrote a backup of the state, without images and the data of claims");
    Ok(())
}

/// Fails only if it has left no new backup in the bucket: otherwise the retries would fill it.
async fn upload(
    backups: &Backups,
    bucket: &Bucket,
    images: &Images,
    access: &VolumeAccess,
    settled: Instant,
) -> Result<(), String> {
    let began = now();
    // A node that is down must not prevent the backup of everything else.
    let found = if backups.config.volumes { find_patiently(access, settled).await } else { Found::default() };
    let at = now();
    let snapshot = images.store.replica.snapshot().await;
    let (archive, missing) = images::archive(images).await.map_err(|error| error.message)?;
    let folder = folder(bucket, &images.membership)?;
    let volumes = file::Volumes { archives: access.archives(found), may_skip: true };
    let name = stored::backup_key(at);
    let content = pieces::encode(move |out| file::write(out, snapshot, Some(&archive), volumes));
    let (bytes, crc) = s3::upload(&folder, &name, content).await?;
    let url = format!("{}/{name}", folder.url());
    let mut problems = Vec::new();
    if !missing.is_empty() {
        problems.push(format!("the last uploaded backup lacks images, so push them again: {}", missing.join(", ")));
    }
    let keys = Some(images.membership.store_keys.encryption.clone());
    match s3::verify(&folder, &name, crc, |input| verify_with(input, keys).map_err(io::Error::other)).await {
        Ok(contents) => {
            let summarized = BackupSummary::of(&contents).write(&folder, &name).await;
            problems.extend(summarized.err().map(|why| format!("uploading the summary of a backup failed: {why}")));
            info!(url, bytes, "uploaded a backup");
            let mut plan = Plan::new(backups.config.kept, access.with_data(), access.damaged(None));
            let surveyed = take_stock(backups, &folder, began..at, contents.volumes, &mut plan).await;
            // Only now, so that a restart repeats an upload whose skipped volumes are not on record.
            backups.note_uploaded(at, &url, bytes);
            let pruned = s3::prune(&folder, &plan).await.and(surveyed);
            problems.extend(pruned.err().map(|why| format!("pruning the uploaded backups failed: {why}")));
        }
        Err(fault) => {
            if matches!(fault, s3::Fault::Damaged(_)) && folder.delete(&name).await.is_ok() {
                return Err(format!("{url} was damaged and has been deleted: {fault}"));
            }
            problems
                .push(format!("reading {url} back failed, so it is unverified and older backups are kept: {fault}"));
        }
    }
    images.store.health.report(CHECKING_UPLOADS, (!problems.is_empty()).then(|| problems.join("; ")));
    Ok(())
}

/// Fills in the plan, and records the volumes of an upload. `search` ends at the time in its name.
async fn take_stock(
    backups: &Backups,
    folder: &Bucket,
    search: Range<Time>,
    volumes: VolumeList,
    plan: &mut Plan,
) -> Result<(), String> {
    let lacking: Vec<_> = volumes.lacking.iter().map(|(name, _)| name.volume.clone()).collect();
    let mut catalog = std::mem::take(&mut *backups.catalog());
    s3::record(&mut catalog, &stored::backup_key(search.end), &volumes);
    let surveyed = s3::survey(folder, search.end, plan, &mut catalog).await;
    *backups.catalog() = catalog;
    if backups.config.volumes {
        let copies = lacking.iter().map(|volume| (volume.clone(), plan.copies.get(volume).copied())).collect();
        backups.note_missed(backups.missed().unwrap_or_default().next(folder.url(), search.start, copies)).await;
        let damaged = volumes.damaged.into_iter().map(|(name, files)| (name.volume, files));
        backups.note_volumes(search.start, &lacking, damaged.collect());
    }
    surveyed
}

async fn find_patiently(access: &VolumeAccess, deadline: Instant) -> Found {
    loop {
        let found = access.find().await;
        if found.unavailable().is_empty() || Instant::now() >= deadline {
            return found;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Includes the cluster's ID, so that an empty cluster on a rebuilt machine never prunes the backups of the lost one.
fn folder(bucket: &Bucket, membership: &Membership) -> Result<Bucket, String> {
    let system =
        membership.store.replica.state().get(&Key::new("namespaces", "", "kube-system")).map(|ns| ns.metadata());
    let system = system.ok_or("this control node has no objects yet")?;
    let id: String = meta::uid(&system).chars().take(8).collect();
    bucket.folder(&format!("{}-{id}", membership.member.name)).map_err(|error| error.to_string())
}
