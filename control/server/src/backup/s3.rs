//! Verifies and prunes the automatic backups in an S3-compatible store.

use crate::backup::pieces::PieceReader;
use crate::backup::retention::{self, Catalog};
use crate::backup::verify::{VolumeList, verify_with};
use dhow_s3::Bucket;
use dhow_store::Encryption;
use dhow_types::Chain;
use std::collections::BTreeSet;
use std::io::{self, Read};

/// Maximum objects of a folder that are considered at a time, the oldest first.
const LISTED_MAX: usize = 100_000;

/// The reason why a stored backup does not count as good.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The download failed, so the backup may be intact.
    #[error("{0}")]
    Unread(String),
    #[error("{0}")]
    Damaged(String),
}

/// Downloads a backup that was uploaded with the CRC-32C `sent`, and makes the checks of a restore.
pub(super) async fn verify(folder: &Bucket, name: &str, sent: u32, keys: Encryption) -> Result<VolumeList, Fault> {
    match read(folder, name, |input| Ok(verify_with(input, Some(keys)).map_err(io::Error::other)?.volumes)).await? {
        (volumes, received) if received == sent => Ok(volumes),
        _ => Err(Fault::Damaged("it differs from what was uploaded".to_owned())),
    }
}

/// Deletes the expired backups before `latest`. Reads those that the decision depends on into the catalog.
pub(super) async fn prune(
    folder: &Bucket,
    latest: &str,
    kept: usize,
    volumes: &BTreeSet<String>,
    catalog: &mut Catalog,
) -> Result<(), String> {
    let series = retention::series(folder.list("", LISTED_MAX).await.map_err(|error| error.to_string())?, latest);
    catalog.retain(|name, _| series.contains(name));
    let (mut plan, mut result) = (retention::plan(&series, kept, volumes, catalog), Ok(()));
    for name in &series {
        if plan.unknown.contains(&name.as_str()) {
            match read(folder, name, |input| VolumeList::read(input, usize::MAX)).await {
                Ok((held, _)) => record(catalog, name, held),
                Err(why) => result = Err(format!("{name} may be the last with a volume, and cannot be read: {why}")),
            }
            plan = retention::plan(&series, kept, volumes, catalog);
        }
    }
    // The oldest first, because a store may lock recent objects.
    for name in plan.expired.into_iter().rev() {
        folder.delete(name).await.map_err(|error| error.to_string())?;
    }
    result
}

/// Adds a verified backup to the catalog.
pub(super) fn record(catalog: &mut Catalog, name: &str, volumes: VolumeList) {
    catalog.insert(name.to_owned(), volumes.restorable.into_iter().map(|name| name.volume).collect());
}

/// Passes an object to a blocking check. Returns its result, and the CRC-32C of what was downloaded.
async fn read(
    folder: &Bucket,
    name: &str,
    check: impl FnOnce(&mut dyn Read) -> io::Result<VolumeList> + Send + 'static,
) -> Result<(VolumeList, u32), Fault> {
    let unread = |error: dhow_s3::Error| Fault::Unread(error.to_string());
    let download = folder.download(name, 0..u64::MAX).await.map_err(unread)?;
    let mut download = download.ok_or_else(|| Fault::Unread("the store has no such object".to_owned()))?;
    #[expect(clippy::disallowed_methods, reason = "belongs to the check of one backup")]
    let ((send, mut pieces), mut crc) = (tokio::sync::mpsc::channel(1), 0);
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
