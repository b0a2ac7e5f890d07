//! Gets the program that is to be compiled: from the registry, or from the node that wants its code.

use super::{Compiled, failed};
use crate::images::cache::{Cache, Scratch, hex};
use crate::protocol::body::RequestBody;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::User;
use dhow_image::{IMAGE_BYTES_MAX, compressed};
use dhow_registry::Registry;
use dhow_tasks::Share;
use http_body_util::BodyExt;
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The disk space of uploaded programs until they are compiled, which nodes share.
pub(super) const UPLOADS_MIB_MAX: usize = 4 * (IMAGE_BYTES_MAX >> 20) as usize;
/// The timeout of an upload, and the time that each MiB that has arrived adds to it: a link of 1 Mbit/s suffices.
const UPLOAD_MAX: Duration = Duration::from_secs(120);
const UPLOAD_PER_MIB: Duration = Duration::from_secs(10);
/// The name of a program in its directory.
const FILE: &str = "program";

/// A program on this member's disk.
pub(super) struct Program {
    pub(super) bytes: u64,
    place: Place,
}

enum Place {
    /// A file that may be damaged or removed.
    Elsewhere(PathBuf),
    /// A verified upload, with a share for each MiB.
    Uploaded(Scratch, Vec<Share>),
}

/// A verified program in a directory for the compiler.
pub(super) struct Staged {
    pub(super) path: PathBuf,
    _directory: Scratch,
    _shares: Vec<Share>,
}

impl Program {
    pub(super) fn at(path: PathBuf, bytes: u64) -> Self {
        Self { bytes, place: Place::Elsewhere(path) }
    }

    pub(super) async fn in_registry(registry: &Registry, digest: &str) -> Result<Self, ApiError> {
        let path = registry.blob_file(digest).ok_or_else(|| not_in_registry(digest))?;
        let bytes = tokio::fs::metadata(&path).await.ok().map(|meta| meta.len());
        Ok(Self::at(path, bytes.filter(|bytes| *bytes <= IMAGE_BYTES_MAX).ok_or_else(|| not_in_registry(digest))?))
    }

    /// Writes an upload to the disk, and verifies it.
    pub(super) async fn receive(
        compiled: &Compiled,
        user: &User,
        digest: &str,
        body: RequestBody,
        is_compressed: bool,
    ) -> Result<Self, ApiError> {
        let mut body = body.map_err(io::Error::other).boxed_unsync();
        if is_compressed {
            body = compressed::decompress(body).map_err(failed)?;
        }
        let directory = compiled.cache.scratch().map_err(failed)?;
        let mut file = File::create_new(directory.0.join(FILE)).map_err(failed)?;
        let began = Instant::now();
        let mut hash = Sha256::new();
        let mut bytes = 0;
        let mut shares = Vec::new();
        loop {
            // Before the first byte too, so that the shares also bound the number of uploads.
            while (shares.len() as u64) << 20 <= bytes {
                let refusal = compiled.uploads.refusal(user.tenant(), "MiB of uploaded programs");
                shares.push(compiled.uploads.take(user.tenant()).ok_or_else(|| ApiError::unavailable(refusal))?);
            }
            let deadline = began + UPLOAD_MAX + UPLOAD_PER_MIB * (bytes >> 20) as u32;
            let frame = timeout_at(deadline, body.frame()).await.ok().filter(|_| Instant::now() < deadline);
            let Some(frame) = frame.ok_or_else(|| ApiError::timeout("the program upload timed out", 1))? else { break };
            let frame = frame.map_err(|error| ApiError::bad_request(format!("the program upload failed: {error}")))?;
            let data = frame.into_data().unwrap_or_default();
            bytes += data.len() as u64;
            if bytes > IMAGE_BYTES_MAX {
                let message = format!("the program exceeds the limit of {IMAGE_BYTES_MAX} bytes");
                return Err(ApiError::new(413, Reason::RequestEntityTooLarge, message));
            }
            hash.update(&data);
            // To the page cache, in pieces of a frame's size.
            file.write_all(&data).map_err(failed)?;
        }
        let found = hex::encode(hash.finalize());
        if found != hex(digest) {
            return Err(ApiError::bad_request(format!(
                "the program's digest is `sha256:{found}`, expected `{digest}`"
            )));
        }
        Ok(Self { bytes, place: Place::Uploaded(directory, shares) })
    }

    /// Blocks.
    pub(super) fn stage(self, cache: &Cache, digest: &str) -> Result<Staged, ApiError> {
        let (directory, shares) = match self.place {
            Place::Uploaded(directory, shares) => (directory, shares),
            Place::Elsewhere(path) => {
                let directory = cache.scratch().map_err(failed)?;
                let link = directory.0.join(FILE);
                let linked = fs::hard_link(&path, &link).or_else(|_| fs::copy(&path, &link).map(drop));
                if !linked.and_then(|()| dhow_files::sha256(&link)).is_ok_and(|found| found == hex(digest)) {
                    return Err(not_in_registry(digest));
                }
                (directory, Vec::new())
            }
        };
        Ok(Staged { path: directory.0.join(FILE), _directory: directory, _shares: shares })
    }
}

fn not_in_registry(digest: &str) -> ApiError {
    ApiError::new(404, Reason::NotFound, format!("`{digest}` is not in this control node's registry: upload it"))
}
