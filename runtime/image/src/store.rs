//! The node's image store: programs and image files by digest, and the mapping from names to images.

mod checksums;
mod commands;
mod compat;
mod damage;
mod inventory;
mod mounted;
mod parts;
mod repair;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

use dhow_files::if_found;
use dhow_files::{Access, mirrored};
use dhow_runtime_contract::PullPolicy;
use dhow_tasks::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::authorized::Authorized;
use crate::config::file_name;
use crate::credentials::Login;
use crate::download::{Download, Downloads};
use crate::manifest::{Defaults, digest_of};
use crate::pull::{self, Admission, PullError, Sources};
use crate::{IMAGE_BYTES_MAX, Reference};

use checksums::Checksums;
pub use damage::DamagedImage;
pub use inventory::{Kept, NamedImage};
pub use mounted::MountedLayer;
pub use parts::Files;
pub(crate) use parts::{Parts, Record};

const BLOBS: &str = "sha256";
const NAMES: &str = "names.json";
/// Directories with the files of images.
const FILES: &str = "files";
/// The checksums of each of those directories. Earlier releases remove all else from that one.
const CHECKSUMS: &str = "checksums";
/// Where layers lie while programs are taken out of them.
const SCRATCH: &str = "unpacking";
/// Layers of images that have not come whole yet, so that the next attempt has them.
const LAYERS: &str = "layers";
const FILE_SCHEME: &str = "file://";

/// A program that is on the node, or several that are one application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// Its full name.
    pub reference: String,
    /// The digest of the program's bytes, `sha256:…`.
    pub digest: String,
    /// The digest that a registry knows the image by: its manifest's; the program's of a file.
    pub manifest: String,
    /// The file that holds exactly these bytes.
    pub path: PathBuf,
    /// All that it has, if that is more than its program; [`Store::files`] says where.
    pub files: Option<Files>,
    /// The layers that it has in place of `files`, with the root first. Its program is then a runtime that images share.
    pub layers: Vec<MountedLayer>,
    /// How many bytes the image has here.
    pub size: u64,
    /// Whether it was there before it was asked for.
    pub already_present: bool,
    /// How it is started where its Pod does not say.
    pub defaults: Defaults,
    /// The application's other programs, each as if it were an image of its own.
    pub others: Vec<Image>,
    /// The digests of the programs in its `/bin`, by name.
    pub commands: BTreeMap<String, String>,
}

impl Image {
    /// What the store keeps for it, as [`Kept`] names it.
    pub fn digests(&self) -> impl Iterator<Item = &String> {
        let all = [self].into_iter().chain(&self.others);
        all.flat_map(|one| [&one.digest].into_iter().chain(one.files.as_ref().map(|files| &files.digest)))
            .chain(self.commands.values())
            .chain(self.layers.iter().map(|layer| &layer.digest))
    }
}

/// What a pull would come to, as far as it can be told before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullPlan {
    /// The image is on the node: this is it.
    Here(Box<Image>),
    /// A registry would be asked.
    Asks,
    /// No registry would be asked: it is a file of the node, or the pull fails.
    AsksNobody,
}

/// A node's store of images. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    dir: PathBuf,
    state: Mutex<State>,
    /// Counts what came and what went.
    changes: AtomicU64,
    /// One lock a name, so that a name asked for a thousand times at once is fetched once.
    fetching: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    damage_found: Notify,
}

#[derive(Default)]
struct State {
    /// By full name.
    names: BTreeMap<String, Record>,
    /// By digest. Those that no name refers to are removed at the next start.
    layers: BTreeMap<String, MountedLayer>,
    /// When programs were last asked for, by digest.
    used: BTreeMap<String, SystemTime>,
    /// Digests whose files have been checked since the start.
    checked: BTreeSet<String>,
    /// Damaged programs, and damaged directories with their first such file, by digest.
    damaged: BTreeMap<String, Option<PathBuf>>,
    /// Names whose records predate grants, and when their registries were last tried.
    reread: BTreeMap<String, Instant>,
    /// Files on the node that were read, and their state then.
    files: BTreeMap<PathBuf, SeenFile>,
}

#[derive(PartialEq, Eq)]
struct Version {
    device: u64,
    inode: u64,
    modified: Option<SystemTime>,
    size: u64,
}

struct SeenFile {
    version: Version,
    digest: String,
}

impl Store {
    /// Opens the store in `dir`, making it if need be.
    pub fn open(dir: impl AsRef<Path>) -> Result<Self, PullError> {
        let dir = dir.as_ref().to_owned();
        let blobs = dir.join(BLOBS);
        fs::create_dir_all(&blobs).and_then(|()| dhow_files::remove_unfinished(&blobs)).map_err(io_at(&blobs))?;
        // A removed image that the disk cannot read stays there, and must not keep the node from starting.
        let removed = if_found(fs::remove_dir_all(dir.join(SCRATCH))).map(drop);
        removed.or_else(|error| if dhow_files::is_damage(&error) { Ok(()) } else { Err(io_at(&dir)(error)) })?;
        let names = dir.join(NAMES);
        let mut names = match mirrored::read(&names, Access::Public, |text| {
            serde_json::from_slice::<BTreeMap<String, Record>>(text).is_ok()
        }) {
            // The map only saves questions: one that cannot be read is forgotten, and names are asked for again.
            Ok(text) => serde_json::from_slice(&text).unwrap_or_default(),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                BTreeMap::new()
            }
            Err(error) => return Err(io_at(&names)(error)),
        };
        for folder in [FILES, CHECKSUMS].map(|name| dir.join(name)) {
            inventory::remove_unreferenced(&folder, &names).map_err(io_at(&folder))?;
        }
        let files = dir.join(FILES);
        fs::create_dir_all(&files).map_err(io_at(&files))?;
        let inner = Inner {
            dir,
            state: Mutex::default(),
            changes: AtomicU64::new(0),
            fetching: Mutex::default(),
            damage_found: Notify::new(),
        };
        let store = Self { inner: Arc::new(inner) };
        store.add_missing_commands(&mut names);
        let layers = names.values().flat_map(|record| &record.parts.layers);
        let layers = layers.map(|layer| (layer.digest.clone(), layer.clone())).collect();
        store.inner.state.lock().layers = layers;
        store.inner.state.lock().names = names;
        Ok(store)
    }

    /// The program that `reference` names.
    pub fn pull<'a>(
        &'a self,
        reference: &'a str,
        policy: PullPolicy,
        sources: Sources<'a>,
    ) -> BoxFuture<'a, Result<Image, PullError>> {
        Box::pin(async move {
            if let Some(path) = reference.strip_prefix(FILE_SCHEME) {
                return self.read_file(reference, path, sources).await;
            }
            let parsed = Reference::parse(reference)?;
            let name = parsed.to_string();
            if policy == PullPolicy::IfNotPresent {
                self.reread(&parsed, &name, sources).await;
            }
            if policy != PullPolicy::Always
                && let Some(image) = self.present(&parsed, &name, sources).await?
            {
                return Ok(image);
            }
            if policy == PullPolicy::Never {
                return Err(PullError::NotPresent { name });
            }
            let fetch = async {
                // Whoever held the turn before has fetched it.
                if policy == PullPolicy::IfNotPresent
                    && let Some(image) = self.present(&parsed, &name, sources).await?
                {
                    return Ok(image);
                }
                pull::fetch(self, sources, &parsed, name.clone()).await
            };
            self.in_turn(&name, fetch).await
        })
    }

    /// Runs `work` while nothing else fetches this name.
    async fn in_turn<T>(&self, name: &str, work: impl Future<Output = T>) -> T {
        let turn = self.inner.fetching.lock().entry(name.to_owned()).or_default().clone();
        let held = turn.lock().await;
        let done = work.await;
        drop(held);
        self.inner.fetching.lock().retain(|_, turn| Arc::strong_count(turn) > 1);
        done
    }

    /// What a pull by this policy would come to.
    pub fn prospect<'a>(
        &'a self,
        reference: &'a str,
        policy: PullPolicy,
        sources: Sources<'a>,
    ) -> BoxFuture<'a, PullPlan> {
        Box::pin(async move {
            if reference.starts_with(FILE_SCHEME) {
                return PullPlan::AsksNobody;
            }
            let Ok(parsed) = Reference::parse(reference) else { return PullPlan::AsksNobody };
            let rereads = policy == PullPolicy::IfNotPresent && self.to_reread(&parsed.to_string()).is_some();
            if policy == PullPolicy::Always || rereads {
                return PullPlan::Asks;
            }
            match self.present(&parsed, &parsed.to_string(), sources).await {
                Ok(Some(image)) => PullPlan::Here(Box::new(image)),
                Ok(None) if policy == PullPolicy::IfNotPresent => PullPlan::Asks,
                _ => PullPlan::AsksNobody,
            }
        })
    }

    /// The image under a full name, if it is known and whole, and who asks may have it.
    async fn present(
        &self,
        reference: &Reference,
        name: &str,
        sources: Sources<'_>,
    ) -> Result<Option<Image>, PullError> {
        let Some(record) = self.record(name) else { return Ok(None) };
        if record.parts.lacks_grants() {
            return Ok(None);
        }
        match sources.admission(reference, &record).await {
            Admission::Refused => return Ok(None),
            Admission::By(login) if record.authorized.with(&login) != record.authorized => {
                // A full disk must not keep a stored image from starting.
                if let Err(error) = self.authorize(name, &record.manifest, login).await {
                    tracing::warn!(name, error = pull::chain(&error), "recording the user of an image failed");
                }
            }
            Admission::By(_) | Admission::Free => {}
        }
        Ok(self.has(&record.parts).await?.then(|| self.image(name, &record, true)))
    }

    pub(crate) fn image(&self, name: &str, record: &Record, already_present: bool) -> Image {
        let image = |parts: &Parts| Image {
            reference: name.to_owned(),
            digest: parts.program.clone(),
            manifest: record.manifest.clone(),
            path: self.path(&parts.program),
            files: parts.merged_files().cloned(),
            layers: parts.layers.clone(),
            size: parts.all_bytes(),
            already_present,
            defaults: parts.defaults.clone(),
            others: Vec::new(),
            commands: parts.commands.clone(),
        };
        Image { others: record.parts.others.iter().map(image).collect(), ..image(&record.parts) }
    }

    /// Returns the parts of the image with this digest, if all of them are stored and intact under any name.
    pub(crate) async fn parts_of(&self, manifest: &str) -> Result<Option<Parts>, PullError> {
        let is_it = |record: &&Record| record.manifest == manifest && record.parts.is_current();
        let found = self.inner.state.lock().names.values().find(is_it).cloned();
        let Some(Record { parts, .. }) = found else { return Ok(None) };
        Ok((!self.has_damage(&parts) && self.has(&parts).await?).then_some(parts))
    }

    /// What a full name meant when it was last asked for.
    pub(crate) fn record(&self, name: &str) -> Option<Record> {
        self.inner.state.lock().names.get(name).cloned()
    }

    /// Whether all of an image is here.
    pub(crate) async fn has(&self, parts: &Parts) -> Result<bool, PullError> {
        for digest in parts.commands.values() {
            if self.whole(digest).await?.is_none() {
                return Ok(false);
            }
        }
        for layer in &parts.layers {
            if self.known_layer(&layer.digest).await?.is_none() {
                return Ok(false);
            }
        }
        for one in parts.each() {
            let files = one.merged_files().is_none_or(|files| {
                self.touch(&files.digest);
                self.files(files).exists()
            });
            if !files || self.whole(&one.program).await?.is_none() {
                let lost = one
                    .files
                    .as_ref()
                    .filter(|_| !files)
                    .map_or_else(|| self.path(&one.program), |files| self.files(files));
                tracing::warn!(path = %lost.display(), "a part of a stored image is missing, and must be fetched again");
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The directory with the files of an image. Its program is among them if it came in an archive.
    pub fn files(&self, files: &Files) -> PathBuf {
        let mut path = self.files_at(&files.digest);
        path.extend(&files.below);
        path
    }

    fn files_at(&self, digest: &str) -> PathBuf {
        self.inner.dir.join(FILES).join(hex(digest))
    }

    /// Notes that a program is in use.
    pub fn touch(&self, digest: &str) {
        self.inner.state.lock().used.insert(digest.to_owned(), SystemTime::now());
    }

    /// A number that is another one after something came or went.
    pub fn changes(&self) -> u64 {
        self.inner.changes.load(Ordering::Relaxed)
    }

    fn changed(&self) {
        self.inner.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Where the store is.
    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// A directory for the time of one pull.
    pub(crate) fn scratch(&self) -> io::Result<Scratch> {
        static COUNTER: AtomicU64 = AtomicU64::new(0);
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let dir = self.inner.dir.join(SCRATCH).join(number.to_string());
        fs::create_dir_all(&dir)?;
        Ok(Scratch(dir))
    }

    /// The unfinished downloads.
    pub fn downloads(&self) -> Downloads {
        Downloads(self.inner.dir.join(LAYERS))
    }

    /// The size of the file under `digest`, if it is there and has that digest.
    pub(crate) async fn whole(&self, digest: &str) -> Result<Option<u64>, PullError> {
        self.touch(digest);
        let path = self.path(digest);
        if self.inner.state.lock().checked.contains(digest)
            && let Ok(meta) = fs::metadata(&path)
        {
            return Ok(Some(meta.len()));
        }
        let read = path.clone();
        let expected = digest.to_owned();
        let found = blocking(move || match fs::read(&read) {
            Err(error) if dhow_files::is_damage(&error) => Ok(Some((false, 0))),
            bytes => if_found(bytes.map(|bytes| (digest_of(&bytes) == expected, bytes.len() as u64))),
        })
        .await
        .map_err(io_at(&path))?;
        match found {
            Some((true, size)) => {
                self.inner.state.lock().checked.insert(digest.to_owned());
                Ok(Some(size))
            }
            Some((false, _)) => {
                tracing::warn!(path = %path.display(), "an image no longer matches its digest; fetching it again");
                fs::remove_file(&path).map_err(io_at(&path))?;
                Ok(None)
            }
            None => Ok(None),
        }
    }

    /// Tells whether a pull has to store this program.
    pub(crate) async fn lacks(&self, digest: &str) -> Result<bool, PullError> {
        Ok(self.is_damaged(digest) || self.whole(digest).await?.is_none())
    }

    /// Keeps a file whose digest has been checked.
    pub(crate) async fn keep(&self, digest: &str, file: Download) -> Result<(), PullError> {
        file.finish(self.path(digest)).await.map_err(io_at(&self.path(digest)))?;
        self.came(digest);
        Ok(())
    }

    /// Keeps a program that was written elsewhere on the same disk.
    pub(crate) async fn adopt(&self, digest: &str, at: PathBuf) -> Result<(), PullError> {
        self.take(at, self.path(digest)).await?;
        self.came(digest);
        Ok(())
    }

    /// Keeps the files of an image. If the store has them already, it takes only those that are damaged there.
    pub(crate) async fn adopt_files(&self, digest: &str, unpacked: Unpacked) -> Result<(), PullError> {
        self.touch(digest);
        let root = self.files_at(digest);
        let sums = self.checksums_at(digest);
        let adopt = move || {
            // Checksums that a power cut loses are computed again, so they need no sync of their own.
            sums.parent().map(fs::create_dir_all).transpose()?;
            fs::rename(unpacked.dir.with_added_extension(CHECKSUMS), &sums)?;
            match fs::rename(&unpacked.dir, &root) {
                // File systems differ in how they say it.
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists) =>
                {
                    repair::replace_damaged(&root, &unpacked.dir, &unpacked.sums)
                }
                renamed => renamed.and_then(|()| root.parent().map_or(Ok(()), dhow_files::sync_directory)),
            }
        };
        blocking(adopt).await.map_err(io_at(&self.files_at(digest)))?;
        self.inner.state.lock().damaged.remove(digest);
        Ok(())
    }

    async fn take(&self, at: PathBuf, path: PathBuf) -> Result<(), PullError> {
        let target = path.clone();
        let moved = blocking(move || {
            fs::rename(at, &target)?;
            dhow_files::sync_directory(target.parent().unwrap_or(Path::new("/")))
        });
        moved.await.map_err(io_at(&path))
    }

    fn came(&self, digest: &str) {
        let mut state = self.inner.state.lock();
        state.checked.insert(digest.to_owned());
        state.damaged.remove(digest);
        self.changed();
    }

    /// Remembers what a name means.
    pub(crate) async fn name(&self, name: &str, record: &Record) -> Result<(), PullError> {
        let mut record = record.clone();
        let change = move |known: Option<&Record>| {
            if let Some(same) = known.filter(|known| known.manifest == record.manifest) {
                record.authorized = record.authorized.after(&same.authorized);
            }
            Some(record)
        };
        self.change_record(name, change).await
    }

    /// Adds an admitted login to the record of a name, unless the name stands for another image by now.
    async fn authorize(&self, name: &str, manifest: &str, login: Login) -> Result<(), PullError> {
        let manifest = manifest.to_owned();
        let change = move |known: Option<&Record>| {
            let same = known.filter(|known| known.manifest == manifest)?;
            Some(Record { authorized: same.authorized.with(&login), ..same.clone() })
        };
        self.change_record(name, change).await
    }

    /// Replaces the record of a name with the one that `change` returns, if any.
    async fn change_record(
        &self,
        name: &str,
        change: impl FnOnce(Option<&Record>) -> Option<Record> + Send + 'static,
    ) -> Result<(), PullError> {
        let path = self.inner.dir.join(NAMES);
        let store = self.clone();
        let name = name.to_owned();
        let target = path.clone();
        let write = move || {
            // Written under the lock, so that an older map never replaces a newer one.
            let mut state = store.inner.state.lock();
            let known = state.names.get(&name);
            let Some(record) = change(known).filter(|record| known != Some(record)) else { return Ok(()) };
            // Containers may still use the image that a tag has left. Only a named one is scrubbed, repaired and collected.
            let left = state.names.get(&name).filter(|old| old.manifest != record.manifest).cloned();
            if let Some(left) = left {
                state.names.entry(format!("{}@{}", inventory::without_tag(&name), left.manifest)).or_insert(left);
            }
            state.names.insert(name, record);
            mirrored::write(&target, &serde_json::to_vec_pretty(&state.names)?, Access::Public)?;
            store.changed();
            Ok(())
        };
        blocking(write).await.map_err(io_at(&path))
    }

    /// The path of the program with this digest, if the store has it.
    pub fn path(&self, digest: &str) -> PathBuf {
        self.inner.dir.join(format!("{BLOBS}/{}.wasm", hex(digest)))
    }

    /// Copies a file of the node into the store, unless it is there as it was. A copy, because the file may change
    /// while containers of it run.
    async fn read_file(&self, name: &str, path: &str, sources: Sources<'_>) -> Result<Image, PullError> {
        let path = PathBuf::from(path);
        if !path.is_absolute() {
            let why = "`file://` must be followed by an absolute path";
            return Err(PullError::InvalidName { name: name.to_owned(), why: why.to_owned() });
        }
        if !sources.allow_files {
            return Err(PullError::FilesForbidden { name: name.to_owned() });
        }
        if sources.registries.keys(&file_name(&path)).is_some() {
            let detail = "a file on the node has no signature; push it and sign it".to_owned();
            return Err(PullError::Unsigned { name: name.to_owned(), detail });
        }
        let unusable = |error: io::Error| {
            tracing::debug!(path = %path.display(), %error, "reading a file image failed");
            PullError::NoSuchFile { name: name.to_owned() }
        };
        let (file, meta) = open_program(&path).map_err(unusable)?;
        let size = meta.len();
        if size > IMAGE_BYTES_MAX {
            return Err(PullError::TooLarge { name: name.to_owned(), size });
        }
        let version = Version { device: meta.dev(), inode: meta.ino(), modified: meta.modified().ok(), size };
        let seen = self
            .inner
            .state
            .lock()
            .files
            .get(&path)
            .filter(|seen| version.modified.is_some() && seen.version == version)
            .map(|seen| seen.digest.clone());
        if let Some(digest) = seen
            && let Some(size) = self.whole(&digest).await?
        {
            return Ok(self.file(name, &digest, size, true));
        }
        let read = move || {
            let mut bytes = Vec::new();
            file.take(size).read_to_end(&mut bytes).map(|_| bytes)
        };
        let bytes = blocking(read).await.map_err(unusable)?;
        let digest = digest_of(&bytes);
        let len = bytes.len() as u64;
        let already_present = self.whole(&digest).await?.is_some();
        if !already_present {
            let target = self.path(&digest);
            blocking(move || dhow_files::write(&target, &bytes, Access::Public)).await.map_err(io_at(&path))?;
            self.came(&digest);
        }
        let seen = SeenFile { version, digest: digest.clone() };
        self.inner.state.lock().files.insert(path, seen);
        Ok(self.file(name, &digest, len, already_present))
    }

    fn file(&self, name: &str, digest: &str, size: u64, already_present: bool) -> Image {
        let parts = Parts::bare(digest.to_owned(), size);
        let record = Record { manifest: digest.to_owned(), parts, signed_by: None, authorized: Authorized::default() };
        self.image(name, &record, already_present)
    }
}

/// Opens a regular file that starts with the magic number of WebAssembly.
fn open_program(path: &Path) -> io::Result<(fs::File, fs::Metadata)> {
    // Opening a pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let file = fs::File::open(path)?;
    let mut magic = [0; 4];
    file.read_exact_at(&mut magic, 0)?;
    if magic != *b"\0asm" {
        return Err(io::Error::other("it does not start with the magic number"));
    }
    let meta = file.metadata()?;
    Ok((file, meta))
}

/// The files of an image in a [`Scratch`], with their checksums beside them.
pub(crate) struct Unpacked {
    pub(crate) dir: PathBuf,
    sums: Checksums,
}

impl Unpacked {
    /// Computes the checksums, and makes everything durable. Blocks.
    pub(crate) fn seal(dir: PathBuf) -> io::Result<Self> {
        let sums = Checksums::of_new(&dir)?;
        fs::write(dir.with_added_extension(CHECKSUMS), sums.encode())?;
        dhow_files::sync_file_system(&dir)?;
        Ok(Self { dir, sums })
    }
}

/// A directory that goes when it is dropped.
pub(crate) struct Scratch(PathBuf);

impl Scratch {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "removing an unpacked image failed");
        }
    }
}

/// A digest as a file's name.
pub(crate) fn hex(digest: &str) -> &str {
    digest.trim_start_matches("sha256:")
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    dhow_tasks::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

pub(crate) fn io_at(path: &Path) -> impl FnOnce(io::Error) -> PullError {
    let path = path.to_owned();
    move |source| PullError::Io { path, source }
}
