//! Keeps the volumes of the backup that `dhow backup --skip-unavailable` replaces.

use super::backup_place::{self, Object};
use crate::output;
use anyhow::Context as _;
use bytes::Bytes;
use dhow_server::{IfDamaged, PieceReader, PieceWriter, VolumeIndex};
use dhow_types::Time;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

type Content = BoxStream<'static, io::Result<Bytes>>;

/// Returns the volumes of the backup at `place`, if there is one.
pub(super) async fn read(place: &Path) -> anyhow::Result<Option<Arc<VolumeIndex>>> {
    let read = async {
        let written = match written(place).await {
            // Credentials that may only write get this for a new name too.
            Err(error) if error.downcast_ref().is_some_and(dhow_s3::Error::is_forbidden) => {
                output::note(format!("warning: if this replaces a backup, its volumes cannot be kept: {error}"));
                None
            }
            written => written?,
        };
        let Some(written) = written else { return Ok(None) };
        let (mut input, _) = backup_place::open(place).await?;
        anyhow::Ok(Some(Arc::new(tokio::task::block_in_place(|| VolumeIndex::read(&mut input, written))?)))
    };
    let place = place.display();
    let volumes = read.await.with_context(|| {
        format!(
            "`{place}` was not replaced, because it may have the last copy of a volume; fix this, or use another name"
        )
    })?;
    if let Some(damage) = volumes.as_ref().and_then(|volumes| volumes.damage.as_ref()) {
        output::note(format!("warning: only the intact volumes of the earlier `{place}` can be kept: {damage}"));
    }
    Ok(volumes)
}

/// Returns `None` if there is nothing to replace at `place`.
pub(super) async fn written(place: &Path) -> anyhow::Result<Option<Time>> {
    let Some(Object { bucket, key }) = Object::at(place)? else {
        return Ok(place
            .metadata()
            .ok()
            .filter(|it| it.is_file() && it.len() > 0)
            .map(|it| Time::from_secs(it.mtime())));
    };
    Ok(bucket.head(&key).await?.map(|object| Time::from_secs(object.modified_s.cast_signed())))
}

/// Adds the volumes that a new backup has skipped from the one at `place`.
pub(super) fn fill_in(mut new: Content, earlier: Arc<VolumeIndex>, place: PathBuf, if_damaged: IfDamaged) -> Content {
    let (send, mut pieces) = tokio::sync::mpsc::channel(1);
    let runtime = tokio::runtime::Handle::current();
    // It ends when its pieces are no longer taken.
    drop(tokio::task::spawn_blocking(move || {
        let mut input = PieceReader::new(|| {
            runtime.block_on(async {
                tokio::select! {
                    piece = new.try_next() => piece,
                    () = send.closed() => Err(io::ErrorKind::BrokenPipe.into()),
                }
            })
        });
        let open_at = |offset| {
            let opened = runtime.block_on(backup_place::open_at(&place, offset));
            opened.map(|(input, _)| input).map_err(io::Error::other)
        };
        PieceWriter::run(send.clone(), |out| earlier.fill_in(&mut input, out, if_damaged, open_at));
    }));
    stream::poll_fn(move |context| pieces.poll_recv(context)).boxed()
}
