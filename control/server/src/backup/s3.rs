//! Uploads, verifies and prunes the automatic backups in an S3-compatible store.

use crate::backup::pieces::PieceReader;
use crate::backup::retention::{self, Catalog, Held, Plan};
use crate::backup::stored::{SUFFIX, StoredBackup};
use crate::backup::summary::BackupSummary;
use crate::backup::verify::VolumeList;
use bytes::Bytes;
use dhow_s3::Bucket;
use dhow_types::{Chain, Time};
use futures_util::StreamExt as _;
use std::collections::BTreeSet;
use std::io::{self, Read};

/// The reason why a stored backup does not count as good.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The download failed, so the backup may be intact.
    #[error("{0}")]
    Unread(String),
    #[error("{0}")]
    Damaged(String),
}

/// Uploads an object, and returns its size and CRC-32C.
pub(super) async fn upload(
    folder: &Bucket,
    name: &str,
    mut pieces: tokio::sync::mpsc::Receiver<io::Result<Bytes>>,
) -> Result<(u64, u32), String> {
    let content = futures_util::stream::poll_fn(move |cx| pieces.poll_recv(cx));
    let mut crc = 0;
    // The bucket is not to blame for an error of the content.
    let mut cause = None;
    let content = content.inspect(|piece| match piece {
        Ok(piece) => crc = crc32c::crc32c_append(crc, piece),
        Err(error) => cause = Some(error.to_string()),
    });
    let uploaded = folder.upload(name, content).await;
    let bytes = uploaded.map_err(|error| cause.unwrap_or_else(|| error.to_string()))?;
    Ok((bytes, crc))
}

/// Downloads an object that was uploaded with the CRC-32C `sent`, and passes it to a blocking check.
pub(super) async fn verify<T: Send + 'static>(
    folder: &Bucket,
    name: &str,
    sent: u32,
    check: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
) -> Result<T, Fault> {
    match read(folder, name, check).await? {
        (checked, received) if received == sent => Ok(checked),
        _ => Err(Fault::Damaged("it differs from what was uploaded".to_owned())),
    }
}

/// Passes the objects up to `latest` to a plan, which is safe even after an error. Reads those that it depends on into
/// the catalog.
pub(super) async fn survey(
    folder: &Bucket,
    latest: Time,
    plan: &mut Plan,
    catalog: &mut Catalog,
) -> Result<(), String> {
    let keys = folder.list("", StoredBackup::LISTED_MAX).await.map_err(|error| error.to_string())?;
    catalog.retain(|key, _| keys.binary_search(key).is_ok());
    let mut result = Ok(());
    for next in retention::series(&keys, latest) {
        let key = &next.key;
        if plan.depends_on(&next) && !catalog.contains_key(key) {
            match read(folder, key, |input| VolumeList::read(input, usize::MAX)).await {
                Ok((held, _)) => record(catalog, key, &held),
                Err(why) => result = Err(format!("{key} may be the last with a volume, and cannot be read: {why}")),
            }
        }
        plan.add(&next, catalog.get(key));
    }
    // This member uploads nothing now, so they are from uploads that were interrupted.
    let is_leftover = |key: &String| dhow_s3::staged_for(key).and_then(StoredBackup::parse).is_some();
    plan.expired.splice(..0, keys.into_iter().filter(is_leftover));
    result
}

/// Deletes the expired objects of a plan.
pub(super) async fn prune(folder: &Bucket, plan: &Plan) -> Result<(), String> {
    // The oldest first, because a store may lock recent objects.
    for key in plan.expired.iter().rev() {
        if key.ends_with(SUFFIX) {
            folder.delete(&BackupSummary::key(key)).await.map_err(|error| error.to_string())?;
        }
        folder.delete(key).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Adds a verified backup to the catalog.
pub(super) fn record(catalog: &mut Catalog, name: &str, volumes: &VolumeList) {
    let all: BTreeSet<_> = volumes.restorable.iter().map(|name| name.volume.clone()).collect();
    let damaged = volumes.damaged.iter().map(|(name, _)| name.volume.clone()).collect();
    catalog.insert(name.to_owned(), Held { intact: &all - &damaged, damaged });
}

/// Passes an object to a blocking check. Returns its result, and the CRC-32C of what was downloaded.
async fn read<T: Send + 'static>(
    folder: &Bucket,
    name: &str,
    check: impl FnOnce(&mut dyn Read) -> io::Result<T> + Send + 'static,
) -> Result<(T, u32), Fault> {
    let unread = |error: dhow_s3::Error| Fault::Unread(error.to_string());
    let download = folder.download(name, 0..u64::MAX).await.map_err(unread)?;
    let mut download = download.ok_or_else(|| Fault::Unread("the store has no such object".to_owned()))?;
    #[expect(clippy::disallowed_methods, reason = "belongs to the check of one backup")]
    let (send, mut pieces) = tokio::sync::mpsc::channel(1);
    let mut crc = 0;
    let checking = dhow_tasks::spawn_blocking(move || check(&mut PieceReader::new(|| Ok(pieces.blocking_recv()))));
    while let Some(piece) = download.next().await.map_err(unread)? {
        crc = crc32c::crc32c_append(crc, &piece);
        if send.send(piece).await.is_err() {
            break;
        }
    }
    drop(send);
    let checked = checking.await.map_err(|error| Fault::Unread(error.to_string()))?;
    Ok((checked.map_err(|error| Fault::Damaged(Chain(&error).to_string()))?, crc))
}
