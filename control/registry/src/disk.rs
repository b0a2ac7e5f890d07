//! Stores blobs, tags and uploads as files.
//!
//! ```text
//! blobs/<hex>                                    the content for a digest
//! repositories/<name>/_tags/<tag>                the digest that a tag points to
//! repositories/<name>/_manifests/<hex>           the media type of a manifest in that repository
//! uploads/<id>                                   the data received so far for an unfinished upload
//! ```

use crate::error::{Code, Refusal};
use crate::holdings::Recent;
use crate::referrers::Subjects;
use crate::route::Reference;
use crate::uploads::{OpenUpload, Uploads};
use crate::usage::{Budget, Usage};
use dhow_tasks::Shares;
use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::{Duration, SystemTime};
use tokio::fs::{self, File, OpenOptions};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;

/// The largest blob: 1 GiB, many times the largest Wasm program that anybody ships. More is refused with 413.
const BLOB_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The most unfinished uploads of one owner: bounds what a client that never finishes can leave behind.
/// The next one is refused with 429.
pub(crate) const UPLOADS_MAX: usize = 256;

/// An upload that nothing was added to for this long is dropped when the next one begins: its client is gone.
pub(crate) const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(3600);

/// Pushes are refused while the disk has less free than a twentieth of its size, within these bounds: the cluster's log
/// lies on the same disk, and without room for it the API takes no writes at all.
const RESERVE_BYTES: std::ops::RangeInclusive<u64> = (64 << 20)..=(1 << 30);

/// Concurrent jobs on blocking threads, which can read all manifests of a repository. Further ones wait.
const JOBS_MAX: usize = 8;

/// A SHA-256 digest in its text form, `sha256:<64 hex digits>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Digest(String);

impl Digest {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self::from_hash(Sha256::new_with_prefix(bytes))
    }

    async fn of_file(file: &mut File) -> io::Result<Self> {
        let mut hash = Sha256::new();
        let mut piece = vec![0; crate::PIECE_BYTES];
        loop {
            match file.read(&mut piece).await? {
                0 => return Ok(Self::from_hash(hash)),
                read => hash.update(&piece[..read]),
            }
        }
    }

    pub(crate) fn from_hash(hash: Sha256) -> Self {
        Self(format!("sha256:{}", hex::encode(hash.finalize())))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn hex(&self) -> &str {
        &self.0["sha256:".len()..]
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Digest {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let hex = text.strip_prefix("sha256:").unwrap_or_default();
        if hex.len() == 64 && hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Ok(Self(text.to_owned()));
        }
        let message = format!("`{text}` is not a digest of the form sha256:<64 hex digits>");
        Err(Refusal::new(StatusCode::BAD_REQUEST, Code::DigestInvalid, message))
    }
}

/// A manifest as it was pushed.
pub(crate) struct Manifest {
    pub(crate) digest: Digest,
    pub(crate) media_type: String,
    pub(crate) bytes: Vec<u8>,
}

pub(crate) struct Disk {
    pub(crate) root: PathBuf,
    /// What pushes leave free.
    pub(crate) reserve_bytes: u64,
    /// Held while a file is removed, or is noted as still in use. Counts the archives that are being read.
    pub(crate) removals: Mutex<usize>,
    /// Wakes whoever frees disk space: something was removed, or a push was refused for want of room.
    pub(crate) sweep_wanted: Notify,
    pub(crate) recent: Mutex<Recent>,
    pub(crate) uploads: Uploads,
    pub(crate) usage: Usage,
    pub(crate) subjects: Subjects,
    pub(crate) jobs: Shares,
}

impl Disk {
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        for dir in ["blobs", "repositories", "uploads"] {
            std::fs::create_dir_all(root.join(dir))?;
        }
        for entry in std::fs::read_dir(root.join("uploads"))? {
            std::fs::remove_file(entry?.path())?;
        }
        let reserve_bytes =
            disk_space(root).map_or(0, |space| (space.total / 20).clamp(*RESERVE_BYTES.start(), *RESERVE_BYTES.end()));
        Ok(Self {
            root: root.to_owned(),
            reserve_bytes,
            removals: Mutex::default(),
            sweep_wanted: Notify::new(),
            recent: Mutex::default(),
            uploads: Uploads::default(),
            usage: Usage::default(),
            subjects: Subjects::default(),
            jobs: Shares::new(JOBS_MAX),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, usize> {
        self.removals.lock()
    }

    /// Returns whether free space is so low that pushes are rejected.
    pub(crate) fn is_low_on_space(&self, more_bytes: u64) -> bool {
        disk_space(&self.root).is_ok_and(|space| space.free < self.reserve_bytes.saturating_add(more_bytes))
    }

    /// The free space that pushes may use.
    pub(crate) fn spare_bytes(&self) -> u64 {
        disk_space(&self.root).map_or(u64::MAX, |space| space.free.saturating_sub(self.reserve_bytes))
    }

    /// Fails if the disk has no space for `more_bytes`.
    pub(crate) fn check_free_space(&self, more_bytes: u64) -> Result<(), Refusal> {
        if !self.is_low_on_space(more_bytes) {
            return Ok(());
        }
        self.sweep_wanted.notify_one();
        let message = format!(
            "the control node's disk is nearly full, and {} MiB are reserved for the cluster's log: run \
             `dhow image remove --unused` or free up space, then push again",
            self.reserve_bytes >> 20
        );
        Err(Refusal::new(StatusCode::INSUFFICIENT_STORAGE, Code::Denied, message))
    }

    /// Notes that a blob is about to be needed, so that no sweep removes it. Whether it is there.
    pub(crate) fn refresh(&self, digest: &Digest) -> io::Result<bool> {
        let _kept = self.lock();
        match std::fs::File::open(self.blob_path(digest)) {
            Ok(file) => file.set_modified(SystemTime::now()).map(|()| true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A blob's file and length.
    pub(crate) async fn blob(&self, digest: &Digest) -> Result<Option<(File, u64)>, Refusal> {
        let Some(file) = found(File::open(self.blob_path(digest)).await)? else { return Ok(None) };
        let length = file.metadata().await?.len();
        Ok(Some((file, length)))
    }

    /// Removes a blob that the disk has damaged, so that it is fetched from another control node or pushed again.
    pub(crate) async fn remove_damaged(&self, digest: &Digest) -> Result<(), Refusal> {
        let Some((mut file, _)) = self.blob(digest).await? else { return Ok(()) };
        match Digest::of_file(&mut file).await {
            Ok(found) if found == *digest => return Ok(()),
            Err(error) if !dhow_files::is_damage(&error) => return Err(error.into()),
            _ => {}
        }
        // Somebody may have pushed it again meanwhile, or removed it.
        let read = file.metadata().await?;
        let path = self.blob_path(digest);
        if found(fs::metadata(&path).await)?.is_some_and(|there| there.ino() == read.ino()) {
            tracing::warn!(%digest, "removed a damaged blob: push its image again");
            found(fs::remove_file(path).await)?;
        }
        Ok(())
    }

    pub(crate) async fn manifest(&self, name: &str, reference: &Reference) -> Result<Manifest, Refusal> {
        let unknown = |what: &str| {
            let message = format!("the repository `{name}` has no manifest `{what}`");
            Refusal::new(StatusCode::NOT_FOUND, Code::ManifestUnknown, message)
        };
        let digest = match reference {
            Reference::Digest(digest) => digest.clone(),
            Reference::Tag(tag) => read_tag(&self.tags_dir(name).join(tag)).await?.ok_or_else(|| unknown(tag))?,
        };
        let media_type = found(fs::read(self.manifests_dir(name).join(digest.hex())).await)?;
        let media_type = String::from_utf8_lossy(&media_type.ok_or_else(|| unknown(digest.as_str()))?).into_owned();
        let (mut file, length) = self.blob(&digest).await?.ok_or_else(|| unknown(digest.as_str()))?;
        let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or_default());
        // The part of an unreadable manifest has another digest.
        file.read_to_end(&mut bytes)
            .await
            .or_else(|error| if dhow_files::is_damage(&error) { Ok(0) } else { Err(error) })?;
        // A damaged manifest counts as missing, so that it is fetched from another control node or pushed again.
        let own_type = serde_json::from_slice::<serde_json::Value>(&bytes).unwrap_or_default()["mediaType"].take();
        if Digest::of(&bytes) != digest
            || own_type.as_str().is_some_and(|own| own != media_type)
            || media_type.is_empty()
        {
            tracing::warn!(repository = name, %digest, "a manifest is damaged");
            self.remove_damaged(&digest).await?;
            return Err(unknown(digest.as_str()));
        }
        Ok(Manifest { digest, media_type, bytes })
    }

    /// Keeps a manifest and, if it is named by a tag, moves the tag to it.
    pub(crate) async fn put_manifest(
        &self,
        name: &str,
        reference: &Reference,
        media_type: &str,
        bytes: &[u8],
        budget: Budget,
    ) -> Result<Digest, Refusal> {
        let digest = Digest::of(bytes);
        if let Reference::Digest(wanted) = reference
            && *wanted != digest
        {
            return Err(mismatch(wanted, &digest));
        }
        if let Reference::Tag(tag) = reference {
            // From now on nothing may name the manifest that the tag named until now: its time begins.
            self.date_manifest(name, &self.tags_dir(name).join(tag), SystemTime::now()).await?;
        }
        self.write(name, budget, &self.blob_path(&digest), bytes).await?;
        self.write(name, budget, &self.manifests_dir(name).join(digest.hex()), media_type.as_bytes()).await?;
        if let Reference::Tag(tag) = reference {
            self.write(name, budget, &self.tags_dir(name).join(tag), digest.as_str().as_bytes()).await?;
        }
        Ok(digest)
    }

    /// Forgets a tag, or a manifest with all tags that name it. Somebody else may be removing the same files.
    pub(crate) async fn remove_manifest(&self, name: &str, reference: &Reference) -> Result<(), Refusal> {
        let manifest = self.manifest(name, reference).await?;
        match reference {
            Reference::Tag(tag) => {
                let path = self.tags_dir(name).join(tag);
                // Who removes the last tag wants the space back.
                self.date_manifest(name, &path, SystemTime::UNIX_EPOCH).await?;
                found(fs::remove_file(path).await)?;
            }
            Reference::Digest(digest) => {
                for tag in self.tags(name).await? {
                    let path = self.tags_dir(name).join(tag);
                    if read_tag(&path).await?.is_some_and(|named| named == manifest.digest) {
                        found(fs::remove_file(path).await)?;
                    }
                }
                found(fs::remove_file(self.manifests_dir(name).join(digest.hex())).await)?;
            }
        }
        self.sweep_wanted.notify_one();
        Ok(())
    }

    /// Dates the manifest that a tag's file names: a sweep goes by it if no tag is left.
    async fn date_manifest(&self, name: &str, tag: &Path, time: SystemTime) -> Result<(), Refusal> {
        let Some(digest) = read_tag(tag).await? else { return Ok(()) };
        if let Some(file) = found(File::open(self.manifests_dir(name).join(digest.hex())).await)? {
            file.into_std().await.set_modified(time)?;
        }
        Ok(())
    }

    /// The tags of a repository, by name.
    pub(crate) async fn tags(&self, name: &str) -> Result<Vec<String>, Refusal> {
        let mut tags = Vec::new();
        if let Some(mut entries) = found(fs::read_dir(self.tags_dir(name)).await)? {
            while let Some(entry) = entries.next_entry().await? {
                tags.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        tags.sort();
        Ok(tags)
    }

    /// All repositories that have a manifest, by name. Blocks.
    pub(crate) fn repositories(&self) -> io::Result<Vec<String>> {
        let root = self.root.join("repositories");
        let mut names = Vec::new();
        let mut dirs = vec![root.clone()];
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(&dir)? {
                let entry = entry?;
                if entry.file_name() == "_manifests" {
                    let is_used = std::fs::read_dir(entry.path())?.next().is_some();
                    names.extend(
                        dir.strip_prefix(&root)
                            .ok()
                            .filter(|_| is_used)
                            .map(|name| name.to_string_lossy().into_owned()),
                    );
                } else if entry.file_name() != "_tags" && entry.file_type()?.is_dir() {
                    dirs.push(entry.path());
                }
            }
        }
        names.sort();
        Ok(names)
    }

    /// An upload, open at its end.
    pub(crate) async fn upload(&self, id: &str) -> Result<Upload, Refusal> {
        let file = found(OpenOptions::new().append(true).open(self.upload_path(id)?).await)?;
        let file = file.ok_or_else(|| upload_unknown(id))?;
        let length = file.metadata().await?.len();
        Ok(Upload { file, length })
    }

    pub(crate) async fn upload_length(&self, id: &str) -> Result<u64, Refusal> {
        Ok(self.upload(id).await?.length)
    }

    /// Makes an upload the blob that it claims to be.
    pub(crate) async fn finish(&self, upload: &OpenUpload, digest: &Digest) -> Result<(), Refusal> {
        let mut file = found(File::open(&upload.path).await)?.ok_or_else(|| upload_unknown(&upload.id))?;
        let actual = Digest::of_file(&mut file).await?;
        if actual != *digest {
            return Err(mismatch(digest, &actual));
        }
        file.sync_all().await?;
        let bytes = file.metadata().await?.len();
        self.usage.release(&upload.repository, &upload.path);
        self.publish(&upload.repository, &upload.path, &self.blob_path(digest), bytes).await
    }

    /// Writes a file so that it is there whole and synced, or not at all.
    async fn write(&self, name: &str, budget: Budget, path: &Path, bytes: &[u8]) -> Result<(), Refusal> {
        self.check_free_space(0)?;
        self.directories(path).skip(1).try_for_each(|dir| self.usage.charge(name, dir, 0, budget))?;
        self.usage.charge(name, path, bytes.len() as u64, budget)?;
        let temporary = Temporary(self.upload_path(&new_upload_id()?)?);
        let mut file = File::from_std(std::fs::File::create_new(&temporary.0)?);
        file.write_all(bytes).await?;
        file.flush().await?;
        file.sync_all().await?;
        self.publish(name, &temporary.0, path, bytes.len() as u64).await
    }

    /// Moves a file whose size was within the budget to its place. It is charged before, because the request can be
    /// canceled, and after, because a sweep releases files that do not exist.
    async fn publish(&self, name: &str, from: &Path, to: &Path, bytes: u64) -> Result<(), Refusal> {
        self.usage.charge(name, to, bytes, Budget::Unlimited)?;
        self.rename(from, to).await?;
        self.usage.charge(name, to, bytes, Budget::Unlimited)
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), Refusal> {
        let dir = to.parent().unwrap_or(&self.root);
        fs::create_dir_all(dir).await?;
        fs::rename(from, to).await?;
        // The rename itself, and the directories made for it, must survive a power cut, or a tag could name a manifest
        // that is gone.
        for dir in dir.ancestors().take_while(|dir| dir.starts_with(&self.root)) {
            File::open(dir).await?.sync_all().await?;
        }
        Ok(())
    }

    pub(crate) fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.root.join("blobs").join(digest.hex())
    }

    pub(crate) fn tags_dir(&self, name: &str) -> PathBuf {
        self.root.join("repositories").join(name).join("_tags")
    }

    pub(crate) fn manifests_dir(&self, name: &str) -> PathBuf {
        self.root.join("repositories").join(name).join("_manifests")
    }

    pub(crate) fn upload_path(&self, id: &str) -> Result<PathBuf, Refusal> {
        if id.len() != 32 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(upload_unknown(id));
        }
        Ok(self.root.join("uploads").join(id))
    }
}

struct DiskSpace {
    total: u64,
    free: u64,
}

/// What the file system of a directory has, and what it has left for us.
fn disk_space(dir: &Path) -> io::Result<DiskSpace> {
    let found = rustix::fs::statvfs(dir)?;
    Ok(DiskSpace {
        total: found.f_blocks.saturating_mul(found.f_frsize),
        free: found.f_bavail.saturating_mul(found.f_frsize),
    })
}

pub(crate) fn new_upload_id() -> Result<String, Refusal> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|err| Refusal::internal(&err))?;
    Ok(hex::encode(random))
}

/// A file that is removed if its request fails or is canceled.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(refusal) = found(std::fs::remove_file(&self.0)) {
            tracing::warn!(message = refusal.message, "removing a temporary file failed");
        }
    }
}

/// An unfinished upload, open for more.
pub(crate) struct Upload {
    file: File,
    length: u64,
}

impl Upload {
    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    pub(crate) async fn append(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        self.length += bytes.len() as u64;
        if self.length > BLOB_BYTES_MAX {
            let message = format!("the blob exceeds the limit of {BLOB_BYTES_MAX} bytes");
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, Code::SizeInvalid, message));
        }
        Ok(self.file.write_all(bytes).await?)
    }

    pub(crate) async fn flush(mut self) -> Result<u64, Refusal> {
        self.file.flush().await?;
        Ok(self.length)
    }
}

fn mismatch(claimed: &Digest, actual: &Digest) -> Refusal {
    let message = format!("the content has the digest `{actual}`, not `{claimed}`");
    Refusal::new(StatusCode::BAD_REQUEST, Code::DigestInvalid, message)
}

pub(crate) fn upload_unknown(id: &str) -> Refusal {
    Refusal::new(StatusCode::NOT_FOUND, Code::BlobUploadUnknown, format!("upload `{id}` not found"))
}

/// `None` for a file that is not there.
/// A damaged tag counts as missing.
async fn read_tag(path: &Path) -> Result<Option<Digest>, Refusal> {
    Ok(found(fs::read(path).await)?.and_then(|text| str::from_utf8(&text).ok()?.parse().ok()))
}

fn found<T>(result: io::Result<T>) -> Result<Option<T>, Refusal> {
    match result {
        Ok(value) => Ok(Some(value)),
        // A name of which only a part is a repository makes a file where a directory is looked for.
        Err(err) if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        Err(err) => Err(err.into()),
    }
}
