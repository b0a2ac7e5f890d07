//! Streams a backup to a client.

use crate::backup::{
    Backups, VolumeAccess,
    file::{self, Skip},
    omitted, pieces,
    receipt::{Receipt, Whereabouts},
    volumes::{Found, describe_unavailable},
};
use crate::clock::now;
use crate::images::{self, Images};
use crate::protocol::response::{self, ApiResponse, BodyError};
use bytes::Bytes;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::Query;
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

/// The response header with the time at which a backup began, in milliseconds. It asks for a [`Receipt`].
pub const BEGAN_HEADER: &str = "dhow-backup-began";

/// GET `/dhow/v1/backup`: the state as it is now, with the cluster's images unless the query has `images=false`.
/// `volumes=all` adds the volumes, or fails if one is unreadable or damaged; `volumes=available` records that.
/// `replaces=true` says that the client overwrites a backup, so a volume that has lost commits is skipped.
/// `confirms=true` says that the client sends a [`Receipt`]. Otherwise the backup counts once it has been sent.
pub(crate) async fn download(
    backups: &Arc<Backups>,
    images: &Images,
    access: &VolumeAccess,
    query: &str,
) -> Result<ApiResponse, ApiError> {
    let query = Query::parse(query);
    images.store.barrier().await?;
    let began = now();
    let volumes_at = query.non_empty("volumes").map(|_| began);
    let mut found = match query.non_empty("volumes") {
        None => Found::default(),
        Some("all" | "available") => access.find().await,
        Some(_) => return Err(ApiError::bad_request("volumes must be `all` or `available`")),
    };
    if query.is_true("replaces") {
        found.withhold(&access.damaged(Some(dhow_health::damage::COMMITS_LOST)));
    }
    let may_skip = query.non_empty("volumes") == Some("available");
    let unavailable = found.unavailable();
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
    let receipt = Arc::new(Mutex::new(Receipt { volumes_at, ..Receipt::default() }));
    let confirms = query.is_true("confirms");
    let withholds = query.is_true("replaces") && !confirms;
    let archives = access.archives(found).into_iter().map(|(name, pieces)| {
        let pieces = watched(name.volume.clone(), pieces, &receipt);
        (name, if withholds { withhold_damaged(pieces) } else { pieces })
    });
    let volumes = file::Volumes { archives: archives.collect(), may_skip };
    let pieces = pieces::encode(move |out| file::write(out, snapshot, images.as_ref(), volumes));
    let download = Download { pieces, receipt, backups: (!confirms).then(|| backups.clone()) };
    let mut answer = response::new(200, "application/octet-stream", response::streamed(download));
    warnings.extend(missing.iter().map(|name| format!("image {name} is missing: no control node has an intact copy")));
    response::warn(&mut answer, &warnings);
    if volumes_at.is_some() {
        // An earlier release ignores the parameter.
        answer.headers_mut().insert(VOLUMES_HEADER, HeaderValue::from_static("true"));
    }
    if confirms {
        answer.headers_mut().insert(BEGAN_HEADER, began.as_ms().into());
    }
    Ok(answer)
}

/// Adds a volume to the receipt if it has damaged files, or if it still exists and cannot be read.
fn watched(volume: String, pieces: file::Pieces, receipt: &Arc<Mutex<Receipt>>) -> file::Pieces {
    let receipt = receipt.clone();
    Box::new(pieces.inspect(move |piece| match piece {
        Ok(_) | Err(Skip::Deleted) => {}
        Err(Skip::Damaged(files)) => {
            receipt.lock().damaged.insert(volume.clone(), files.clone());
        }
        Err(_) => receipt.lock().lacking.push(volume.clone()),
    }))
}

/// Leaves an archive with damaged files unfinished, and gives the reason for which `dhow backup` of 0.6 saves it apart.
/// That client would put the earlier archive behind it, and a restore takes the first that is complete.
fn withhold_damaged(pieces: file::Pieces) -> file::Pieces {
    let mut pieces = pieces.peekable();
    Box::new(std::iter::from_fn(move || {
        let piece = pieces.next()?;
        let is_damage = |next: &Result<Bytes, Skip>| matches!(next, Err(Skip::Damaged(_)));
        let is_withheld = piece.is_ok() && pieces.next_if(is_damage).is_some();
        Some(if is_withheld { Err(Skip::CommitsWithheld) } else { piece })
    }))
}

/// A backup on its way.
struct Download {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    /// Stands in for the receipt of a client that sends none, once that has taken the last piece.
    receipt: Arc<Mutex<Receipt>>,
    /// `None` if the client confirms the backup, and once it is noted or has failed.
    backups: Option<Arc<Backups>>,
}

impl Stream for Download {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let piece = ready!(self.pieces.poll_recv(context));
        match &piece {
            Some(Ok(piece)) => self.receipt.lock().bytes += piece.len() as u64,
            Some(Err(error)) => {
                warn!(%error, "a backup download failed");
                self.backups = None;
            }
            None => {
                if let Some(backups) = self.backups.take() {
                    let receipt = self.receipt.lock().clone();
                    // It is written to the disk: not on a thread that answers requests.
                    let note = move || backups.note_receipt(receipt, Whereabouts::Elsewhere, now());
                    drop(dhow_tasks::spawn_blocking(note));
                }
            }
        }
        Poll::Ready(piece.map(|piece| piece.map_err(BodyError::from)))
    }
}
