//! Makes the automatic backups: on this member's disk, and in its bucket.

use crate::backup::{
    Backups, VolumeAccess, download, file, file_name, s3,
    volumes::{Found, describe_unavailable},
};
use crate::clock::now;
use crate::images::{self, Images};
use crate::membership::Membership;
use dhow_api::{Tree, meta};
use dhow_s3::Bucket;
use dhow_state::Key;
use dhow_types::Chain;
use futures_util::TryStreamExt as _;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

/// The first one on the disk is made so long after a start: a member that is started to try something out needs none.
const FIRST_AFTER: Duration = Duration::from_secs(600);

/// After one that failed, for want of room above all.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// The time that an upload waits for volumes that cannot be read. After a start, the nodes need some to connect.
const NODES_WAIT_MAX: Duration = Duration::from_secs(60);

/// Makes backups for as long as this member runs.
pub(crate) async fn run(backups: Arc<Backups>, images: Arc<Images>, access: VolumeAccess) {
    let Some(every) = backups.config.every else { return };
    let membership = &*images.membership;
    let first = until_due(&backups.last_made(), every).unwrap_or(FIRST_AFTER.min(every));
    let on_disk = repeat(membership, "writing a backup", (first, every), || write(&backups, membership));
    let in_bucket = async {
        let Some(bucket) = &backups.bucket else { return };
        // The first upload is at once, so that a mistake in the settings shows.
        let first = until_due(&backups.last_uploaded(), every).unwrap_or_default();
        repeat(membership, "uploading a backup", (first, every), || upload(&backups, bucket, &images, &access)).await;
    };
    membership.store.background_stop.or(async { tokio::join!(on_disk, in_bucket) }).await;
}

fn until_due(last: &Tree, every: Duration) -> Option<Duration> {
    meta::time(last, "time").map(|time| every.saturating_sub(Duration::from_millis(now().ms_since(time))))
}

/// Runs `make` on its schedule, and after every change of an encryption key that backups do not contain.
async fn repeat<F: Future<Output = Result<(), String>>>(
    membership: &Membership,
    task: &'static str,
    (mut pause, every): (Duration, Duration),
    make: impl Fn() -> F,
) {
    let mut rekeyed = membership.rekeyed.subscribe();
    loop {
        let _due_or_rekeyed = tokio::time::timeout(pause, rekeyed.changed()).await;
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
        failure.iter().for_each(|why| warn!("{why}"));
        store.health.report(task, failure);
    }
}

async fn write(backups: &Arc<Backups>, membership: &Membership) -> Result<(), String> {
    let (snapshot, writer) = (membership.store.replica.snapshot().await, backups.clone());
    let keys = Some(membership.store_keys.encryption.clone());
    let written = dhow_tasks::spawn_blocking(move || writer.write(snapshot, now(), keys))
        .await
        .map_err(|error| error.to_string())?;
    let file = written.map_err(|error| format!("`{}`: {}", backups.dir.display(), Chain(&error)))?;
    info!(file = %file.display(), "wrote a backup of the state, without images and the data of claims");
    Ok(())
}

/// Fails only if it has left no new backup in the bucket: otherwise the retries would fill it.
async fn upload(backups: &Backups, bucket: &Bucket, images: &Images, access: &VolumeAccess) -> Result<(), String> {
    let began = now();
    // A node that is down must not prevent the backup of everything else.
    let found = if backups.config.volumes { find_patiently(access).await } else { Found::default() };
    let (at, snapshot) = (now(), images.store.replica.snapshot().await);
    let (archive, missing) = images::archive(images).await.map_err(|error| error.message)?;
    let folder = bucket.folder(&folder(&images.membership)?).map_err(|error| error.to_string())?;
    let volumes = file::Volumes { archives: access.archives(found), may_skip: true };
    let (name, mut pieces, mut crc) = (file_name(at), download::stream(snapshot, Some(archive), volumes), 0);
    let content = futures_util::stream::poll_fn(move |cx| pieces.poll_recv(cx));
    let content = content.inspect_ok(|piece| crc = crc32c::crc32c_append(crc, piece));
    let bytes = folder.upload(&name, content).await.map_err(|error| error.to_string())?;
    let url = format!("{}/{name}", folder.url());
    let mut problems = Vec::new();
    if !missing.is_empty() {
        problems.push(format!("the last uploaded backup lacks images, so push them again: {}", missing.join(", ")));
    }
    match s3::verify(&folder, &name, crc, images.membership.store_keys.encryption.clone()).await {
        Ok(volumes) => {
            info!(url, bytes, "uploaded a backup");
            if backups.config.volumes {
                let lacking: Vec<_> = volumes.lacking.iter().map(|(name, _)| name.volume.clone()).collect();
                backups.note_volumes(began, &lacking);
            }
            backups.note_uploaded(at, &url, bytes);
            if !volumes.lacking.is_empty() {
                problems.push(format!(
                    "the last uploaded backup is incomplete: {}",
                    describe_unavailable(&volumes.lacking)
                ));
            }
            let mut catalog = std::mem::take(&mut *backups.catalog());
            s3::record(&mut catalog, &name, volumes);
            let pruned = s3::prune(&folder, &name, backups.config.kept, &access.with_data(), &mut catalog).await;
            *backups.catalog() = catalog;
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
    problems.iter().for_each(|problem| warn!("{problem}"));
    images.store.health.report("verifying and pruning uploads", (!problems.is_empty()).then(|| problems.join("; ")));
    Ok(())
}

async fn find_patiently(access: &VolumeAccess) -> Found {
    let deadline = tokio::time::Instant::now() + NODES_WAIT_MAX;
    loop {
        let found = access.find().await;
        if found.unavailable().is_empty() || tokio::time::Instant::now() >= deadline {
            return found;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Includes the cluster's ID, so that an empty cluster on a rebuilt machine never prunes the backups of the lost one.
fn folder(membership: &Membership) -> Result<String, String> {
    let system =
        membership.store.replica.state().get(&Key::new("namespaces", "", "kube-system")).map(|ns| ns.metadata());
    let system = system.ok_or("this control node has no objects yet")?;
    let id: String = meta::uid(&system).chars().take(8).collect();
    Ok(format!("{}-{id}", membership.member.name))
}
