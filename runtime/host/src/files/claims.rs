//! Passes a guest's changes to the files of a claim through its [`Volume`], for all versions of WASI.
//!
//! `wasmtime-wasi` still does the reading, and everything in other directories. It cannot make these changes, because a
//! change must be recorded on the thread that makes it, with the directory, name and offset that the kernel used.

pub(crate) mod locks;
mod pair;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dhow_volume::{Flush, Offset, Times, Volume};
use rustix::fs::{self as sys, AtFlags, Mode, OFlags};
use rustix::io::Errno;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::{self as wasi, Descriptor, OpenMode};
use wasmtime_wasi::runtime::spawn_blocking;

use crate::accounts::file_account::file_of;
use crate::files::writer::FileWriter;
use crate::sqlite_logs;
use locks::Locks;
pub(crate) use pair::Pair;

/// The volumes of an instance's descriptors, and its locks.
#[derive(Default)]
pub(crate) struct Claims {
    /// By handle. Empty for a container without claims.
    claims: BTreeMap<u32, Arc<Claim>>,
    locks: Option<Arc<Locks>>,
}

/// The state of one descriptor in a claim.
struct Claim {
    volume: Arc<Volume>,
    /// Linux reports a failed write-back only once, and the data is gone.
    has_failed_sync: AtomicBool,
    locks: Arc<Locks>,
}

impl Claim {
    fn new(volume: Arc<Volume>) -> Arc<Self> {
        Self::with_locks(volume, Arc::default())
    }

    fn with_locks(volume: Arc<Volume>, locks: Arc<Locks>) -> Arc<Self> {
        Arc::new(Self { volume, has_failed_sync: false.into(), locks })
    }
}

impl Claims {
    /// Sets the volume of a new descriptor. Every new descriptor needs this, because handles are reused.
    pub(crate) fn set(&mut self, fd: &Resource<Descriptor>, volume: Option<Arc<Volume>>) {
        match volume {
            Some(volume) => {
                self.claims.insert(fd.rep(), Claim::with_locks(volume, self.locks.get_or_insert_default().clone()))
            }
            None => self.claims.remove(&fd.rep()),
        };
    }

    /// Forgets a descriptor that the guest has dropped.
    pub(crate) fn close(&mut self, fd: &Resource<Descriptor>, descriptor: &Descriptor) {
        self.set(fd, None);
        self.locks.iter().for_each(|locks| locks.close(file_of(descriptor)));
    }

    /// Returns the writer for an operation on locks, which are the same outside claims.
    pub(crate) fn for_locks(&mut self, fd: &Resource<Descriptor>, descriptor: &Descriptor) -> Claimed {
        self.get(fd, descriptor).unwrap_or_else(|| Claimed {
            claim: Claim::with_locks(Volume::unmanaged(), self.locks.get_or_insert_default().clone()),
            descriptor: descriptor.clone(),
        })
    }

    pub(crate) fn volume(&self, fd: &Resource<Descriptor>) -> Option<&Arc<Volume>> {
        self.claims.get(&fd.rep()).map(|claim| &claim.volume)
    }

    /// Fails if the descriptor belongs to a fenced volume.
    pub(crate) fn check(&self, fd: &Resource<Descriptor>) -> io::Result<()> {
        self.volume(fd).map_or(Ok(()), |volume| volume.check())
    }

    /// Returns the writer for a descriptor in a claim.
    pub(crate) fn get(&self, fd: &Resource<Descriptor>, descriptor: &Descriptor) -> Option<Claimed> {
        self.claims.get(&fd.rep()).map(|claim| Claimed { claim: claim.clone(), descriptor: descriptor.clone() })
    }
}

/// The arguments of `open-at`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Open {
    pub(crate) follow: bool,
    pub(crate) create: bool,
    pub(crate) exclusive: bool,
    pub(crate) truncate: bool,
    pub(crate) directory: bool,
    pub(crate) read: bool,
    pub(crate) write: bool,
    /// What follows each write.
    pub(crate) sync: Option<Flush>,
}

impl Open {
    /// Tells whether opening can change the volume.
    pub(crate) fn changes(&self) -> bool {
        self.create || self.truncate
    }
}

/// Builds an [`Open`] from the flags of the WASI version whose types are in scope.
macro_rules! open_of {
    ($path:ident, $open:ident, $flags:ident) => {
        $crate::files::claims::Open {
            follow: $path.contains(PathFlags::SYMLINK_FOLLOW),
            create: $open.contains(OpenFlags::CREATE),
            exclusive: $open.contains(OpenFlags::EXCLUSIVE),
            truncate: $open.contains(OpenFlags::TRUNCATE),
            directory: $open.contains(OpenFlags::DIRECTORY),
            read: $flags.contains(DescriptorFlags::READ),
            write: $flags.contains(DescriptorFlags::WRITE),
            sync: match $flags.contains(DescriptorFlags::FILE_INTEGRITY_SYNC) {
                true => Some(Flush::All),
                false => $flags.contains(DescriptorFlags::DATA_INTEGRITY_SYNC).then_some(Flush::Data),
            },
        }
    };
}

/// Converts [`Open::sync`] back into a flag of the WASI version whose types are in scope.
macro_rules! flag_of {
    ($sync:expr) => {
        match $sync {
            Some(Flush::All) => DescriptorFlags::FILE_INTEGRITY_SYNC,
            Some(Flush::Data) => DescriptorFlags::DATA_INTEGRITY_SYNC,
            None => DescriptorFlags::empty(),
        }
    };
}

/// Builds [`Times`] from the `new-timestamp`s of the WASI version whose types are in scope.
macro_rules! times_of {
    ($accessed:ident, $modified:ident) => {{
        let [accessed, modified] = [$accessed, $modified].map(|time| match time {
            NewTimestamp::NoChange => Ok(None),
            NewTimestamp::Now => Ok(Some(std::time::SystemTime::now())),
            NewTimestamp::Timestamp(time) => {
                $crate::files::claims::time_of(time.seconds.into(), time.nanoseconds).map(Some)
            }
        });
        dhow_volume::Times { accessed: accessed?, modified: modified? }
    }};
}

pub(crate) use {flag_of, open_of, times_of};

/// Converts seconds since 1970.
pub(crate) fn time_of(seconds: i128, nanoseconds: u32) -> io::Result<SystemTime> {
    let whole = Duration::from_secs(u64::try_from(seconds.unsigned_abs()).unwrap_or(u64::MAX));
    let epoch = SystemTime::UNIX_EPOCH;
    let time = if seconds < 0 { epoch.checked_sub(whole) } else { epoch.checked_add(whole) };
    time.and_then(|time| time.checked_add(Duration::from_nanos(nanoseconds.into()))).ok_or(Errno::OVERFLOW.into())
}

/// A descriptor in a claim. Its operations check their arguments in the same order as those of `wasmtime-wasi`.
pub(crate) struct Claimed {
    claim: Arc<Claim>,
    descriptor: Descriptor,
}

impl Claimed {
    /// Opens a file with [`Open::changes`].
    pub(crate) async fn open(&self, path: String, open: Open) -> io::Result<Descriptor> {
        let Descriptor::Dir(dir) = &self.descriptor else { return Err(Errno::NOTDIR.into()) };
        if open.directory {
            return Err(Errno::INVAL.into());
        }
        let reads = open.read || !open.write;
        let (mut flags, mode) =
            if reads { (OFlags::RDWR, OpenMode::READ | OpenMode::WRITE) } else { (OFlags::WRONLY, OpenMode::WRITE) };
        flags.set(OFlags::CREATE, open.create);
        flags.set(OFlags::EXCL, open.create && open.exclusive);
        flags.set(OFlags::TRUNC, open.truncate);
        flags.set(OFlags::NOFOLLOW, !open.follow);
        let open = move |volume: &Volume, dir: &File| {
            if open.truncate && !open.exclusive {
                sqlite_logs::leaving(dir, &path);
            }
            volume.open(dir, path, flags)
        };
        let file = self.change(self.dir()?, open).await?;
        Ok(Descriptor::File(wasi::File::new(file, dir.perms, mode, false)))
    }

    /// Brings a file that has just been opened up to date, if it is a database of the node's SQLite.
    pub(crate) async fn opened(&self) -> io::Result<()> {
        sqlite_logs::opened(file_of(&self.descriptor).clone()).await
    }

    pub(crate) async fn create_dir(&self, path: String) -> io::Result<()> {
        self.change(self.dir()?, |volume, dir| volume.create_dir(dir, path)).await
    }

    pub(crate) async fn symlink(&self, target: String, path: String) -> io::Result<()> {
        self.change(self.dir()?, |volume, dir| volume.symlink(target, dir, path)).await
    }

    pub(crate) async fn remove_dir(&self, path: String) -> io::Result<()> {
        self.change(self.dir()?, |volume, dir| volume.remove_dir(dir, path)).await
    }

    /// A program's own SQLite commits by removing its journal, and by default does not sync that. A journal that came back
    /// after a power cut or a failover would undo the commit, so its removal is durable unless nothing here ever syncs.
    pub(crate) async fn remove_file(&self, path: String) -> io::Result<()> {
        let remove = move |volume: &Volume, dir: &File| {
            sqlite_logs::leaving(dir, &path);
            volume.remove_file(dir, &path)?;
            let Some(database) = path.strip_suffix("-journal").filter(|_| volume.has_synced()) else { return Ok(None) };
            let (seq, database) = (volume.request_sync(), locks::id_at(dir, database));
            database.inspect(|id| volume.set_in_doubt(*id, true));
            volume.sync_parent(dir, &path).map(|()| Some((seq, database)))
        };
        if let Some((seq, database)) = self.change(self.dir()?, remove).await? {
            self.claim.volume.confirmed(seq).await?;
            database.inspect(|id| self.claim.volume.set_in_doubt(*id, false));
        }
        Ok(())
    }

    pub(crate) async fn set_size(&self, size: u64) -> io::Result<()> {
        self.change(self.file()?, move |volume, file| volume.set_len(file, size)).await
    }

    pub(crate) async fn set_times(&self, times: Times) -> io::Result<()> {
        self.change(self.writable()?, move |volume, file| volume.set_times(file, times)).await
    }

    pub(crate) async fn set_times_at(&self, follow: bool, path: String, times: Times) -> io::Result<()> {
        let flags = if follow { AtFlags::empty() } else { AtFlags::SYMLINK_NOFOLLOW };
        self.change(self.dir()?, move |volume, dir| volume.set_times_at(dir, path, flags, times)).await
    }

    /// Returns the number of bytes written, which is less than all only if an error stopped the write.
    pub(crate) async fn write(&self, bytes: Bytes, offset: u64) -> io::Result<u64> {
        let mut done = 0;
        loop {
            let (rest, at) = (bytes.slice(done..), Offset::At(offset.saturating_add(done as u64)));
            match self.change(self.file()?, move |volume, file| volume.write_some(file, at, &rest)).await {
                Ok(written) if done + written < bytes.len() => done += written,
                Ok(_) => return Ok(bytes.len() as u64),
                Err(_) if done > 0 => return Ok(done as u64),
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn stream(&self, at: Offset) -> io::Result<FileWriter> {
        Ok(FileWriter::new(Some(self.claim.volume.clone()), self.file()?, at).holding(self.claim.locks.clone()))
    }

    /// Syncs the local file, and at the same time all earlier changes of the volume on its copies.
    pub(crate) async fn sync(&self, flush: Flush) -> io::Result<()> {
        let (claim, descriptor) = (self.claim.clone(), self.descriptor.clone());
        let seq = claim.volume.request_sync();
        let local = move || {
            let synced = match &descriptor {
                _ if claim.has_failed_sync.load(Ordering::Relaxed) => return Err(Errno::IO.into()),
                Descriptor::File(file) => claim.volume.sync_local(&file.file, flush),
                // A mount is opened with `O_PATH`, which cannot be synced.
                Descriptor::Dir(dir) => {
                    let dir = sys::openat(&dir.dir, ".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
                    claim.volume.sync_local(dir, flush)
                }
            };
            // A fence can be lifted, and a replicated volume remembers a failed disk itself.
            claim.has_failed_sync.fetch_or(synced.is_err() && !claim.volume.is_replicated(), Ordering::Relaxed);
            synced
        };
        spawn_blocking(local).await?;
        self.claim.volume.confirmed(seq).await
    }

    /// Runs a change on a blocking thread once the subscribers have room. It is cancelled if it is dropped before that.
    async fn change<T: Send + 'static>(
        &self,
        file: Arc<File>,
        apply: impl FnOnce(&Volume, &File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let claim = self.claim.clone();
        claim.volume.room().await?;
        spawn_blocking(move || apply(&claim.volume, &file)).await
    }

    fn writable(&self) -> io::Result<Arc<File>> {
        let (Descriptor::File(wasi::File { perms, .. }) | Descriptor::Dir(wasi::Dir { perms, .. })) = &self.descriptor;
        if perms.write_not_permitted() { Err(Errno::PERM.into()) } else { Ok(file_of(&self.descriptor).clone()) }
    }

    fn file(&self) -> io::Result<Arc<File>> {
        if let Descriptor::File(_) = self.descriptor { self.writable() } else { Err(Errno::BADF.into()) }
    }

    fn dir(&self) -> io::Result<Arc<File>> {
        if let Descriptor::Dir(_) = self.descriptor { self.writable() } else { Err(Errno::NOTDIR.into()) }
    }
}
