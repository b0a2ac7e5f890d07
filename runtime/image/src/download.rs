//! Downloads that keep their progress on disk, across attempts and restarts.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use http::{Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Body;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::IMAGE_BYTES_MAX;
use crate::manifest::digest_of;
use crate::pull::chain;
use crate::store::{blocking, hex};

const SILENCE_MAX: Duration = Duration::from_secs(60);
/// This many bytes earn a second of patience, so that registries that drip cannot hold all of a node's pulls.
const BYTES_PER_S_MIN: u64 = 4096;
/// The most patience that can be saved up. After a longer outage, the Pod's next attempt resumes.
const PATIENCE_MAX: Duration = Duration::from_secs(300);
/// Resumptions that need no patience. Also the limit of responses that start over, and the longest pause in seconds.
const RESUMED_MAX: u32 = 3;
/// Unfinished downloads that nobody has resumed for this long are removed.
const IDLE_MAX: Duration = Duration::from_secs(7 * 86_400);
/// The interval of checks whether another download of the same file has ended.
const TURN_CHECK: Duration = Duration::from_millis(50);

/// The files that are being written.
static OPEN: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// The exclusive right to a file. Work on blocking threads shares it, because that outlives a canceled download.
struct Claim(PathBuf);

impl Drop for Claim {
    fn drop(&mut self) {
        OPEN.lock().remove(&self.0);
    }
}

/// A directory of unfinished downloads.
#[derive(Clone)]
pub struct Downloads(pub PathBuf);

impl Downloads {
    /// Starts or resumes a download. `key` must name the source too, so that no other can read or spoil its bytes.
    pub async fn open(&self, key: &str, bytes_max: u64) -> io::Result<Download> {
        let path = self.path(key);
        let this = self.clone();
        while !OPEN.lock().insert(path.clone()) {
            sleep(TURN_CHECK).await;
        }
        let claim = Claim(path);
        let patient_until = Instant::now();
        blocking(move || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&this.0)?;
            this.prune(IMAGE_BYTES_MAX);
            let file = File::options().create(true).append(true).open(&claim.0)?;
            let size = file.metadata()?.len();
            Ok(Download { file: Arc::new((file, claim)), size, bytes_max, patient_until, resumed: 0, restarted: 0 })
        })
        .await
    }

    /// Removes the downloads that are not under way: old ones, and all but the newest `bytes_max`. Blocks.
    pub fn prune(&self, bytes_max: u64) {
        let describe = |entry: fs::DirEntry| {
            let meta = entry.metadata().ok()?;
            Some((meta.modified().ok()?.elapsed().unwrap_or_default(), meta.len(), entry.path()))
        };
        let files: BTreeSet<_> = fs::read_dir(&self.0).into_iter().flatten().flatten().filter_map(describe).collect();
        let mut bytes = 0;
        for (idle, size, path) in files {
            bytes += size;
            if size == 0 || bytes > bytes_max || idle > IDLE_MAX {
                remove_unless_open(&path);
            }
        }
    }

    pub(crate) fn remove(&self, key: &str) {
        remove_unless_open(&self.path(key));
    }

    fn path(&self, key: &str) -> PathBuf {
        self.0.join(hex(&digest_of(key.as_bytes())))
    }
}

fn remove_unless_open(path: &Path) {
    let open = OPEN.lock();
    if !open.contains(path) {
        remove(path);
    }
}

fn remove(path: &Path) {
    if let Some(error) = fs::remove_file(path).err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(path = %path.display(), %error, "removing a download failed");
    }
}

/// One file on its way to the disk, perhaps in several responses. Its content is unverified.
pub struct Download {
    file: Arc<(File, Claim)>,
    size: u64,
    bytes_max: u64,
    patient_until: Instant,
    resumed: u32,
    restarted: u32,
}

impl Download {
    /// The bytes that have arrived, and so the offset of the next request. Exceeds the limit if the source sent too many.
    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn path(&self) -> &Path {
        &self.file.1.0
    }

    /// Appends the new part of a response, and returns the reason if it broke off. A failed write discards the file.
    pub async fn receive<B>(&mut self, response: Response<B>) -> io::Result<Option<String>>
    where
        B: Body<Data = Bytes> + Unpin,
        B::Error: Error,
    {
        let mut known = if response.status() == StatusCode::PARTIAL_CONTENT { 0 } else { self.size };
        self.restarted += u32::from(known > 0);
        self.patient_until = self.patient_until.max(Instant::now());
        let mut body = response.into_body();
        while self.size <= self.bytes_max {
            if self.patient_until.elapsed() > SILENCE_MAX {
                self.resumed = RESUMED_MAX;
                return Ok(Some(format!("is too slow, and was paused after {} bytes", self.size)));
            }
            let mut piece = match timeout(SILENCE_MAX, body.frame()).await {
                Ok(None) => break,
                Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
                Ok(Some(Err(error))) => {
                    return Ok(Some(format!("was interrupted after {} bytes: {}", self.size, chain(&error))));
                }
                Err(_) => return Ok(Some(format!("stalled after {} bytes", self.size))),
            };
            let earned = Duration::from_millis(piece.len() as u64 * 1000 / BYTES_PER_S_MIN);
            self.patient_until = (self.patient_until + earned).min(Instant::now() + PATIENCE_MAX);
            let skipped = piece.len().min(usize::try_from(known).unwrap_or(usize::MAX));
            known -= skipped as u64;
            piece.advance(skipped);
            self.size += piece.len() as u64;
            let file = self.file.clone();
            blocking(move || (&file.0).write_all(&piece)).await.inspect_err(|_| self.discard())?;
        }
        Ok(None)
    }

    /// Waits before the next request. Returns `false` if this attempt should end instead.
    pub async fn pause(&mut self) -> bool {
        if self.restarted >= RESUMED_MAX || self.resumed >= RESUMED_MAX && self.patient_until <= Instant::now() {
            return false;
        }
        sleep(Duration::from_secs(self.resumed.min(RESUMED_MAX).into())).await;
        self.resumed += 1;
        true
    }

    /// Syncs the file and returns its digest, `sha256:…`.
    pub async fn digest(&self) -> io::Result<String> {
        let file = self.file.clone();
        let hash = blocking(move || file.0.sync_all().and_then(|()| dhow_files::sha256(&file.1.0))).await?;
        Ok(format!("sha256:{hash}"))
    }

    /// Removes the file, so that the next attempt starts over.
    pub fn discard(&self) {
        remove(self.path());
    }

    /// Moves a verified file to its place on the same file system.
    pub async fn finish(self, to: PathBuf) -> io::Result<()> {
        blocking(move || {
            fs::rename(self.path(), &to)?;
            to.parent().map_or(Ok(()), dhow_files::sync_directory)
        })
        .await
    }
}
