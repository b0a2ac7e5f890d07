//! Streams a backup to a client.

use crate::backup::{
    Backups, VolumeAccess, file, omitted, pieces,
    volumes::{Found, describe_unavailable},
};
use crate::clock::now;
use crate::images::{self, Images};
use crate::protocol::response::{self, ApiResponse, BodyError};
use bytes::Bytes;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::Query;
use dhow_types::Time;
use futures_util::Stream;
use http::HeaderValue;
use parking_lot::Mutex;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tracing::warn;

/// The response header which confirms that a backup includes volumes.
pub const VOLUMES_HEADER: &str = "dhow-backup-volumes";

/// GET `/dhow/v1/backup`: the state as it is now, with the cluster's images unless the query has `images=false`.
/// `volumes=all` adds the volumes, or fails if one cannot be read; `volumes=available` records that one as skipped.
/// `replaces=true` says that the client overwrites a backup, so a volume that has lost commits is skipped.
pub(crate) async fn download(
    backups: &Arc<Backups>,
    images: &Images,
    access: &VolumeAccess,
    query: &str,
) -> Result<ApiResponse, ApiError> {
    let query = Query::parse(query);
    images.store.barrier().await?;
    let volumes_at = query.non_empty("volumes").map(|_| now());
    let mut found = match query.non_empty("volumes") {
        None => Found::default(),
        Some("all" | "available") => access.find().await,
        Some(_) => return Err(ApiError::bad_request("volumes must be `all` or `available`")),
    };
    if query.is_true("replaces") {
        found.withhold(&access.damaged(Some(dhow_health::damage::COMMITS_LOST)));
    }
    let (may_skip, unavailable) = (query.non_empty("volumes") == Some("available"), found.unavailable());
    if !may_skip && !unavailable.is_empty() {
        let message = format!("{}; fix that, or use --skip-unavailable", describe_unavailable(&unavailable));
        return Err(ApiError::new(409, Reason::Conflict, message));
    }
    let mut warnings = match volumes_at {
        Some(_) => Vec::from_iter(found.warning()),
        None => omitted::in_state(&images.store.replica.state()),
    };
    let snapshot = images.store.replica.snapshot().await;
    let (images, missing) = if query.get("images").is_none() || query.is_true("images") {
        let (images, missing) = images::archive(images).await?;
        (Some(images), missing)
    } else {
        (None, Vec::new())
    };
    let lacking = Arc::default();
    let archives =
        access.archives(found).into_iter().map(|(name, pieces)| (name.clone(), watched(name.volume, pieces, &lacking)));
    let volumes = file::Volumes { archives: archives.collect(), may_skip };
    let pieces = pieces::encode(move |out| file::write(out, snapshot, images.as_ref(), volumes));
    let download = Download { pieces, bytes: 0, volumes_at, lacking, backups: Some(backups.clone()) };
    let mut answer = response::new(200, "application/octet-stream", response::streamed(download));
    warnings.extend(missing.iter().map(|name| format!("image {name} is missing: no control node has an intact copy")));
    response::warn(&mut answer, &warnings);
    if volumes_at.is_some() {
        // An earlier release ignores the parameter.
        answer.headers_mut().insert(VOLUMES_HEADER, HeaderValue::from_static("true"));
    }
    Ok(answer)
}

/// Adds a volume to `lacking` if it still exists and cannot be read.
fn watched(volume: String, pieces: file::Pieces, lacking: &Arc<Mutex<Vec<String>>>) -> file::Pieces {
    let lacking = lacking.clone();
    Box::new(pieces.inspect(move |piece| {
        if piece.as_ref().is_err_and(|why| why != file::DELETED) {
            lacking.lock().push(volume.clone());
        }
    }))
}

/// A backup on its way. It counts when its last piece was asked for and there was no more: whoever breaks off has none.
struct Download {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    bytes: u64,
    /// When it began, if it includes volumes.
    volumes_at: Option<Time>,
    /// A backup that lacks a volume does not count as the last backup.
    lacking: Arc<Mutex<Vec<String>>>,
    /// Nothing once it is noted, or has failed.
    backups: Option<Arc<Backups>>,
}

impl Stream for Download {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let piece = ready!(self.pieces.poll_recv(context));
        match &piece {
            Some(Ok(piece)) => self.bytes += piece.len() as u64,
            Some(Err(error)) => {
                warn!(%error, "a backup download failed");
                self.backups = None;
            }
            None => {
                if let Some(backups) = self.backups.take() {
                    let (bytes, volumes_at, lacking) = (self.bytes, self.volumes_at, self.lacking.lock().clone());
                    // It is written to the disk: not on a thread that answers requests.
                    drop(dhow_tasks::spawn_blocking(move || {
                        if let Some(began) = volumes_at {
                            backups.note_volumes(began, &lacking);
                        }
                        if lacking.is_empty() {
                            backups.note_fetched(now(), bytes);
                        }
                    }));
                }
            }
        }
        Poll::Ready(piece.map(|piece| piece.map_err(BodyError::from)))
    }
}
