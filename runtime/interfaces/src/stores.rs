//! Directories for buckets, blobs and databases: one file per name, on a volume or in a container's scratch directory.
//!
//! One file per name means that stored data can be inspected and copied with ordinary tools. Writes are atomic, even
//! across a power failure. A guest that also mounts the volume can put anything there, including symlinks, so links are
//! never followed. Only listing and clearing read a directory, so other operations do not slow down as a store grows.

#[cfg(feature = "services")]
pub(crate) mod databases;
pub(crate) mod external;
pub(crate) mod names;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use dhow_files::Found;
use dhow_host::{FileAccount, Guest, Quota, SpaceNeeded};
use dhow_runtime_contract::Mount;
use dhow_switch::descriptors;
use dhow_tasks::Share;
use dhow_types::Backoff;
use dhow_volume::{Flush, Offset, Times, Volume};
use parking_lot::Mutex;
use rustix::fs::{self as sys, AtFlags, FileType, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use tokio::time::{Instant, sleep};

use crate::stores::names::{NAME_BYTES_MAX, decode, encode, file_name, name_file};

/// The store that is there without a volume. Unless the Pod mounts a volume of this name, it lasts as long as the start
/// of its container.
const DEFAULT: &str = "default";
/// Where all of this lies in a volume. It is hidden, because it is not the guest's own files.
const HIDDEN: &str = ".dhow";
/// The kind of store that databases are, and the word for one in messages.
const SQLITE: &str = "sqlite";
const DATABASE_NOUN: &str = "SQLite database";
/// The file whose lock makes one change follow the other.
const LOCK: &str = ".lock";
/// How long a change waits for the others of its directory. A hundred on a slow disk take less; the guest hears of it
/// when one of them hangs.
const LOCK_MAX: Duration = Duration::from_secs(30);
/// Delays between attempts of a write that competes with other writers.
pub(crate) const WRITE_RETRY: Backoff = Backoff::from_ms(1, 64);
/// The file that the holder of the lock is writing. With one fixed name, a leftover is found without a listing.
const UNFINISHED: &str = ".new.file";
/// Earlier releases put a number after this prefix.
const UNFINISHED_PREFIX: &str = ".new.";
/// Different buckets and databases that a container may have open, as many as Spin allows an instance. Each takes a
/// file descriptor; beyond the limit, opening fails.
const OPEN_STORES_MAX: usize = 256;

/// The bytes of a value or blob that are written at a time.
const PIECE_BYTES: usize = 64 << 10;

/// What a container may store in.
#[derive(Debug, Default)]
pub(crate) struct Stores {
    /// Where each mounted volume lies, and whether it may only be read.
    volumes: BTreeMap<String, StoreLocation>,
    /// Every mount of a volume, by its path in the container.
    #[cfg_attr(not(feature = "services"), expect(dead_code, reason = "only SQLite has paths"))]
    mounts: BTreeMap<PathBuf, StoreLocation>,
    own: Option<PathBuf>,
    account: Arc<FileAccount>,
    /// The label whose volume takes the place of `default`.
    label: Option<String>,
    /// The directories of the container's open stores.
    open: Arc<Mutex<BTreeMap<OpenStore, Weak<Dir>>>>,
}

/// The label, kind and name of a store.
type OpenStore = (Option<String>, &'static str, String);

/// The location of one store.
#[derive(Clone, Debug)]
pub(crate) struct StoreLocation {
    root: PathBuf,
    /// See [`Mount::below`].
    below: PathBuf,
    pub(crate) read_only: bool,
    account: Arc<FileAccount>,
    /// The volume, if the store is in a claim.
    claim: Option<Arc<Volume>>,
    /// `root` is the container's own directory, which is created on first use.
    is_own: bool,
}

impl Stores {
    /// Returns the stores of the guest's container.
    pub(crate) fn of(guest: &Guest) -> Arc<Self> {
        let create = || Self::new(guest.mounts(), guest.services.stores_dir.clone(), guest.file_account.clone());
        guest.services.stores.get_or_init(create)
    }

    /// Of several mounts of one volume the first counts.
    pub(crate) fn new<'a>(
        mounts: impl IntoIterator<Item = (&'a Mount, Option<Arc<Volume>>)>,
        own: Option<PathBuf>,
        account: Arc<FileAccount>,
    ) -> Self {
        let mut volumes = BTreeMap::new();
        let mut by_path = BTreeMap::new();
        for (mount, claim) in mounts {
            if let Some(volume) = &mount.volume {
                let root = mount.host.clone();
                let below = mount.below.clone();
                let read_only = mount.read_only;
                let account = account.clone();
                let location = StoreLocation { root, below, read_only, account, claim, is_own: false };
                by_path.insert(PathBuf::from(&mount.guest), location.clone());
                volumes.entry(volume.clone()).or_insert(location);
            }
        }
        Self { volumes, mounts: by_path, own, account, label: None, open: Arc::default() }
    }

    /// The stores in the volume that is named after a label, if the container mounts one.
    fn of_label(&self, label: &str) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            volumes: BTreeMap::from([(DEFAULT.to_owned(), self.volume(label)?)]),
            mounts: BTreeMap::new(),
            own: self.own.clone(),
            account: self.account.clone(),
            label: Some(label.to_owned()),
            open: self.open.clone(),
        }))
    }

    /// Whether the store of this name has a volume other than `default`.
    pub(crate) fn is_mounted(&self, name: &str) -> bool {
        self.label.is_some() || self.volumes.contains_key(name)
    }

    /// The volume that the container mounts under this name.
    pub(crate) fn volume(&self, name: &str) -> Option<StoreLocation> {
        self.volumes.get(name).cloned()
    }

    /// The store that is there in any case.
    pub(crate) fn default(&self) -> Option<StoreLocation> {
        self.volume(DEFAULT).or_else(|| self.scratch())
    }

    fn scratch(&self) -> Option<StoreLocation> {
        let root = self.own.clone()?;
        let below = PathBuf::new();
        let account = self.account.clone();
        Some(StoreLocation { root, below, read_only: false, account, claim: None, is_own: true })
    }
}

impl Stores {
    /// The location of the store of this name: in the volume of that name, else in the default store.
    pub(crate) fn location(&self, name: &str) -> Option<StoreLocation> {
        self.volume(name).or_else(|| self.default())
    }

    /// Opens the directory of a store, which all its handles share. `None` if it does not exist and cannot be created.
    pub(crate) fn open(&self, kind: &'static str, name: &str) -> io::Result<Option<Arc<Dir>>> {
        self.open_once((kind, name.to_owned()), || {
            let Some(location) = self.location(name) else { return Ok(None) };
            let dir = if name == DEFAULT || self.volumes.contains_key(name) {
                location.dir(&[kind])?
            } else {
                location.dir(&[&format!("{kind}-named"), &encode(name)?])?
            };
            let noun = if kind == SQLITE { DATABASE_NOUN } else { "key-value bucket" };
            Ok(dir.map(|dir| location.watch(dir, noun, name)))
        })
    }

    fn open_once(
        &self,
        (kind, name): (&'static str, String),
        find: impl FnOnce() -> io::Result<Option<Dir>>,
    ) -> io::Result<Option<Arc<Dir>>> {
        let key = (self.label.clone(), kind, name);
        if let Some(dir) = self.open.lock().get(&key).and_then(Weak::upgrade) {
            return Ok(Some(dir));
        }
        let Some(dir) = find()?.map(Arc::new) else { return Ok(None) };
        let mut open = self.open.lock();
        open.retain(|_, dir| dir.strong_count() > 0);
        if open.len() >= OPEN_STORES_MAX {
            return Err(io::Error::other(format!("a container may have at most {OPEN_STORES_MAX} stores open")));
        }
        open.insert(key, Arc::downgrade(&dir));
        Ok(Some(dir))
    }
}

impl Stores {
    /// Waits until the copies of a replicated `default` volume have confirmed its changes.
    pub(crate) async fn confirm_default(&self) -> io::Result<()> {
        let Some(volume) = self.volumes.get(DEFAULT).and_then(|location| location.claim.as_ref()) else {
            return Ok(());
        };
        volume.confirmed(volume.request_sync()).await
    }

    /// Creates an unnamed file for data that is being written to a store.
    pub(crate) fn anonymous_file(&self) -> io::Result<File> {
        let no_place = || io::Error::other("the container has no scratch directory");
        let own = self.own.as_ref().ok_or_else(no_place)?;
        std::fs::create_dir_all(own)?;
        let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
        Ok(sys::open(own, flags, Mode::from_raw_mode(0o600))?.into())
    }
}

impl StoreLocation {
    /// The directory below the hidden one that these names lead to. `None` if it is not there and may not be made.
    pub(crate) fn dir(&self, path: &[&str]) -> io::Result<Option<Dir>> {
        self.find_dir(path, true)
    }

    /// Makes the directory of a store report its writes, if they end with the container.
    pub(crate) fn watch(&self, dir: Dir, noun: &'static str, name: &str) -> Dir {
        Dir { unsaved: self.is_own.then(|| Unsaved::Store(noun, name.into())), ..dir }
    }

    fn find_dir(&self, path: &[&str], makes: bool) -> io::Result<Option<Dir>> {
        let volume = self.checked_volume()?;
        // An empty directory must not take the place of a volume that has moved away or was unmounted.
        if self.is_own {
            std::fs::create_dir_all(&self.root)?;
        }
        let found = Found::open(&self.root, &self.below)?;
        let fd = sys::open(found.path(), DIRECTORY, Mode::empty())?;
        let mut dir = Dir::new(&self.account, fd, volume, self.read_only)?;
        for name in [HIDDEN].iter().chain(path) {
            match dir.enter(name, makes && !self.read_only)? {
                Some(below) => dir = below,
                None => return Ok(None),
            }
        }
        if dir.has_unfinished() {
            dir.remove_leftover(UNFINISHED)?;
        }
        Ok(Some(dir))
    }

    /// Returns the writer for this location. Fails if it is a fenced claim.
    fn checked_volume(&self) -> io::Result<Arc<Volume>> {
        let volume = self.claim.clone().unwrap_or_else(Volume::unmanaged);
        volume.check().map(|()| volume)
    }
}

#[cfg(feature = "services")]
impl StoreLocation {
    /// Reads one of the volume's own files. Links are followed within the volume, as ConfigMaps and Secrets need.
    pub(crate) fn read_file(&self, name: &str, bytes_max: usize) -> io::Result<Vec<u8>> {
        let volume = self.checked_volume()?;
        let found = Found::open(&Found::open(&self.root, &self.below)?.path(), name.as_ref())?;
        if !found.is_file()? {
            return Err(io::ErrorKind::NotFound.into());
        }
        read_at_most(&volume, &File::open(found.path())?, bytes_max)
    }

    /// The names of the volume's own files, sorted.
    #[cfg(feature = "services")]
    pub(crate) fn file_names(&self) -> io::Result<Vec<String>> {
        let found = Found::open(&self.root, &self.below)?;
        let fd = sys::open(found.path(), DIRECTORY, Mode::empty())?;
        let mut names = Dir::new(&self.account, fd, self.checked_volume()?, true)?.file_names()?;
        names.sort_unstable();
        Ok(names)
    }
}

/// An open directory.
#[derive(Debug)]
pub(crate) struct Dir {
    fd: OwnedFd,
    /// Bounds what is written.
    quota: Option<Arc<Quota>>,
    /// Makes all changes.
    pub(crate) volume: Arc<Volume>,
    pub(crate) read_only: bool,
    account: Arc<FileAccount>,
    /// Set if its store is in no volume.
    unsaved: Option<Unsaved>,
    _descriptor: Share,
}

/// The subject of the note that a write causes.
#[derive(Debug)]
enum Unsaved {
    /// A kind and a name.
    Store(&'static str, Box<str>),
    /// The path of a database.
    #[cfg_attr(not(feature = "services"), expect(dead_code, reason = "only SQLite has paths"))]
    File(PathBuf),
}

impl AsFd for Dir {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// While this lives, nobody else changes the directory, on this node.
pub(crate) struct Locked(#[expect(dead_code, reason = "dropping it releases the lock")] File);

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

impl Dir {
    /// Fails if the container's namespace has used up its share of the node's descriptors.
    fn new(account: &Arc<FileAccount>, fd: OwnedFd, volume: Arc<Volume>, read_only: bool) -> io::Result<Self> {
        let quota = account.quota(&fd)?;
        let _descriptor = take_descriptors(account, 1)?;
        Ok(Self { fd, quota, volume, read_only, account: account.clone(), unsaved: None, _descriptor })
    }

    /// Counts files in it that the node keeps open toward the share of the container's namespace.
    #[cfg(feature = "services")]
    pub(crate) fn take_descriptors(&self, count: usize) -> io::Result<Share> {
        take_descriptors(&self.account, count)
    }

    /// Records that the container has written to its store.
    pub(crate) fn note_write(&self) {
        match &self.unsaved {
            Some(Unsaved::Store(noun, name)) => self.account.note_unsaved_store(noun, name),
            Some(Unsaved::File(path)) => self.account.note_unsaved(path),
            None => {}
        }
    }

    /// The directory of this name, made if it is to be.
    pub(crate) fn enter(&self, name: &str, make: bool) -> io::Result<Option<Self>> {
        let open = || sys::openat(&self.fd, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty());
        let found = match open() {
            Err(Errno::NOENT) if make => {
                self.take(SpaceNeeded::Directory)?;
                match self.volume.create_dir(self, name) {
                    Ok(()) => self.sync()?,
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                    Err(error) => return Err(error),
                }
                open()
            }
            found => found,
        };
        match found {
            Ok(fd) => Ok(Some(Self {
                fd,
                quota: self.quota.clone(),
                volume: self.volume.clone(),
                read_only: self.read_only,
                account: self.account.clone(),
                unsaved: None,
                _descriptor: take_descriptors(&self.account, 1)?,
            })),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Syncs the directory on this node, and has the copies of a replicated volume begin to sync.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.volume.request_sync();
        self.volume.sync_local(self, Flush::All)
    }

    /// Takes room in a volume that may be full.
    pub(crate) fn take(&self, need: SpaceNeeded) -> io::Result<()> {
        self.take_beyond(need, 0)
    }

    /// Takes room up to `excess` bytes beyond the volume's size.
    pub(crate) fn take_beyond(&self, need: SpaceNeeded, excess: u64) -> io::Result<()> {
        let full = self.quota.as_ref().is_some_and(|quota| !quota.take_beyond(need, excess));
        if full { Err(Errno::NOSPC.into()) } else { Ok(()) }
    }

    /// Returns the volume's size, if it is enforced.
    #[cfg(feature = "services")]
    pub(crate) fn limit(&self) -> Option<u64> {
        self.quota.as_ref().map(|quota| quota.max())
    }

    /// Tells whether the directory is in a claim, which only this process uses.
    #[cfg(feature = "services")]
    pub(crate) fn is_in_claim(&self) -> bool {
        !Arc::ptr_eq(&self.volume, &Volume::unmanaged())
    }

    /// The right to change the directory; `None` while somebody else does.
    fn try_lock(&self) -> io::Result<Option<Locked>> {
        let file = self.volume.open(self, LOCK, OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW)?;
        match sys::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Locked(file))),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The file of this name, for reading.
    pub(crate) fn open(&self, name: &str) -> io::Result<Option<File>> {
        self.open_file(&file_name(name))
    }

    fn open_file(&self, file: &str) -> io::Result<Option<File>> {
        self.volume.check()?;
        // Not to wait for ever at a named pipe that a guest has put there.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        match sys::openat(&self.fd, file, flags, Mode::empty()) {
            Ok(file) if FileType::from_raw_mode(sys::fstat(&file)?.st_mode) == FileType::RegularFile => {
                Ok(Some(file.into()))
            }
            Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "it is not a regular file")),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The content of a file; fails if there is more of it than `bytes_max`.
    pub(crate) fn read(&self, name: &str, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        self.open(name)?.map(|file| read_at_most(&self.volume, &file, bytes_max)).transpose()
    }

    /// Writes a file, in place of the one that may be there. `content` is copied to its end. The caller holds the lock.
    pub(crate) fn write(&self, name: &str, content: impl Read, _: &Locked) -> io::Result<()> {
        let file = encode(name)?;
        let Some(name_file) = name_file(&file) else { return self.replace(&file, content) };
        // The name is durable first, so no crash leaves a value that listings miss.
        if !self.read_name(&name_file).is_ok_and(|stored| stored.as_deref() == Some(name.as_bytes())) {
            self.replace(&name_file, name.as_bytes())?;
        }
        self.replace(&file, content).inspect_err(|_| {
            if matches!(self.open_file(&file), Ok(None)) {
                // A name without a value only takes space.
                self.unlink(&name_file).ok();
            }
        })
    }

    /// Replaces a file atomically and durably.
    fn replace(&self, name: &str, mut content: impl Read) -> io::Result<()> {
        if self.has_unfinished() {
            self.unlink(UNFINISHED)?;
        }
        self.take(SpaceNeeded::Name)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW;
        let file = self.volume.open(self, UNFINISHED, flags)?;
        let mut writer = BufWriter::with_capacity(PIECE_BYTES, Bounded { file: &file, dir: self, len: 0 });
        let copied = io::copy(&mut content, &mut writer).and_then(|_| writer.flush());
        // The kernel's own timestamps are too coarse to tell two writes apart. Not every file system accepts this.
        self.volume.set_times(&file, Times { accessed: None, modified: Some(SystemTime::now()) }).ok();
        let written = copied.and_then(|()| self.volume.sync_local(&file, Flush::All));
        let named = written.and_then(|()| self.volume.rename(self, UNFINISHED, self, name));
        if let Err(error) = named {
            // If this fails, the next write removes it.
            self.volume.remove_file(self, UNFINISHED).ok();
            return Err(error);
        }
        self.note_write();
        self.sync()
    }

    /// Removes a file; nothing if it is not there.
    pub(crate) fn remove(&self, name: &str, _: &Locked) -> io::Result<()> {
        self.remove_value(&file_name(name))
    }

    /// Removes all values.
    pub(crate) fn clear(&self, _: &Locked) -> io::Result<()> {
        let is_value = |file: &&String| decode(file).is_some() || name_file(file).is_some();
        self.file_names()?.iter().filter(is_value).try_for_each(|file| self.remove_value(file))
    }

    fn remove_value(&self, file: &str) -> io::Result<()> {
        self.unlink(file)?;
        name_file(file).map_or(Ok(()), |name_file| self.unlink(&name_file))
    }

    /// Removes a file durably, if it exists.
    fn unlink(&self, file: &str) -> io::Result<()> {
        match self.volume.remove_file(self, file) {
            Ok(()) => self.sync(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Removes a directory below, with the files in it.
    pub(crate) fn remove_dir(&self, name: &str) -> io::Result<()> {
        if let Some(dir) = self.enter(name, false)? {
            for file in dir.file_names()? {
                self.volume.remove_file(&dir, file)?;
            }
            self.volume.remove_dir(self, name)?;
            self.sync()?;
        }
        Ok(())
    }

    /// What is stored here, in order.
    pub(crate) fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let mut hashed_bytes = 0;
        for file in self.file_names()? {
            if let Some(name_file) = name_file(&file) {
                // The name is gone if the value was removed meanwhile.
                let Some(content) = self.read_name(&name_file)? else { continue };
                names.push(names::listed(&file, content, &mut hashed_bytes)?);
            } else if file.starts_with(UNFINISHED_PREFIX) {
                self.remove_leftover(&file)?;
            } else {
                names.extend(decode(&file));
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn read_name(&self, name_file: &str) -> io::Result<Option<Vec<u8>>> {
        self.open_file(name_file)?.map(|file| read_at_most(&self.volume, &file, NAME_BYTES_MAX)).transpose()
    }

    /// When the directory last changed, in seconds since 1970.
    pub(crate) fn modified_s(&self) -> io::Result<u64> {
        Ok(u64::try_from(sys::fstat(&self.fd)?.st_mtime).unwrap_or_default())
    }

    fn file_names(&self) -> io::Result<Vec<String>> {
        self.volume.check()?;
        let mut names = Vec::new();
        for entry in sys::Dir::read_from(&self.fd)? {
            let entry = entry?;
            if entry.file_type() != FileType::Directory
                && let Ok(name) = entry.file_name().to_str()
            {
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    fn has_unfinished(&self) -> bool {
        sys::statat(&self.fd, UNFINISHED, AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    /// Removes an unfinished file, unless a writer holds the lock and may still finish it.
    fn remove_leftover(&self, file: &str) -> io::Result<()> {
        if self.read_only {
            return Ok(());
        }
        self.try_lock()?.map_or(Ok(()), |_locked| self.unlink(file))
    }
}

fn take_descriptors(account: &FileAccount, count: usize) -> io::Result<Share> {
    let namespace = account.namespace();
    descriptors::take(namespace, count).ok_or_else(|| io::Error::other(descriptors::refusal(namespace)))
}

/// Reads a file; fails if it is larger than `bytes_max`.
pub(crate) fn read_at_most(volume: &Volume, file: &File, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(bytes_max as u64 + 1)
        .read_to_end(&mut bytes)
        .inspect_err(|error| volume.report_read_error(file, error))?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// A file in a volume that may be full.
struct Bounded<'a> {
    file: &'a File,
    dir: &'a Dir,
    len: u64,
}

impl Write for Bounded<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.dir.take(SpaceNeeded::Bytes(bytes.len()))?;
        let written = self.dir.volume.write_some(self.file, Offset::At(self.len), bytes)?;
        self.len += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// When a file last changed, in seconds since 1970.
pub(crate) fn modified_s(file: &File) -> io::Result<u64> {
    let modified = file.metadata()?.modified()?;
    Ok(modified.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs())
}

/// Changes a directory while nobody else does. Who waits for that takes no thread: they are few, and all guests' files
/// need them. On a replicated volume, it returns when the copies have confirmed the change.
pub(crate) async fn change<T: Send + 'static>(
    dir: &Arc<Dir>,
    mut work: impl FnOnce(&Dir, &Locked) -> T + Send + 'static,
) -> io::Result<T> {
    let deadline = Instant::now() + LOCK_MAX;
    let mut backoff = WRITE_RETRY;
    loop {
        let volume = &dir.volume;
        let dir = dir.clone();
        volume.room().await?;
        let tried = blocking(move || match dir.try_lock() {
            Ok(Some(locked)) => Ok(Ok(work(&dir, &locked))),
            Ok(None) => Ok(Err(work)),
            Err(error) => Err(error),
        });
        work = match tried.await? {
            Ok(done) => return volume.confirmed(volume.request_sync()).await.map(|()| done),
            Err(work) => work,
        };
        if Instant::now() >= deadline {
            let why = format!("timed out after {} s waiting for other writers", LOCK_MAX.as_secs());
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        }
        sleep(backoff.next_delay()).await;
    }
}

/// Runs what touches the disk where that holds up nobody.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    dhow_host::spawn_file_work(work).await.expect("work on a store does not panic")
}

#[cfg(test)]
mod tests;
