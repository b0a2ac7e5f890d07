//! Passes a guest's changes to an open file of a claim through its [`Volume`], for all versions of WASI.
//!
//! `wasmtime-wasi` still does the reading, and the writing of other files. It cannot make these changes, because a change
//! must be recorded on the thread that makes it, with the offset that the kernel used.

pub(crate) mod file_locks;
pub(crate) mod locks;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dhow_volume::{Flush, Offset, Times, Volume};
use rustix::io::Errno;
use wasmtime::component::Resource;
use wasmtime_wasi::filesystem::Descriptor;
use wasmtime_wasi::runtime::spawn_blocking;

use crate::accounts::background::keeping_turn;
use crate::accounts::file_account::file_of;
use crate::files::writer::FileWriter;
use locks::Locks;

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

    pub(crate) fn locks(&mut self) -> Arc<Locks> {
        self.locks.get_or_insert_default().clone()
    }

    /// Returns the writer for an operation that is the same outside claims.
    pub(crate) fn get_or_unmanaged(&mut self, fd: &Resource<Descriptor>, descriptor: &Descriptor) -> Claimed {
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

/// Returns the [`dhow_tree::Open`] for the flags of the WASI version whose types are in scope, and what follows each write.
macro_rules! open_of {
    ($path:ident, $open:ident, $flags:ident) => {{
        let open = dhow_tree::Open {
            follow: $path.contains(PathFlags::SYMLINK_FOLLOW),
            create: $open.contains(OpenFlags::CREATE),
            exclusive: $open.contains(OpenFlags::EXCLUSIVE),
            truncate: $open.contains(OpenFlags::TRUNCATE),
            directory: $open.contains(OpenFlags::DIRECTORY),
            read: $flags.contains(DescriptorFlags::READ),
            write: $flags.contains(DescriptorFlags::WRITE),
        };
        let sync = match $flags.contains(DescriptorFlags::FILE_INTEGRITY_SYNC) {
            true => Some(Flush::All),
            false => $flags.contains(DescriptorFlags::DATA_INTEGRITY_SYNC).then_some(Flush::Data),
        };
        (open, sync)
    }};
}

/// Converts what follows each write back into a flag of the WASI version whose types are in scope.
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
    /// Returns the writer for a descriptor that no instance holds.
    pub(super) fn alone(descriptor: Descriptor, claim: Option<Arc<Volume>>) -> Self {
        Self { claim: Claim::with_locks(claim.unwrap_or_else(Volume::unmanaged), Arc::default()), descriptor }
    }

    pub(crate) fn descriptor(&self) -> &Descriptor {
        &self.descriptor
    }

    pub(crate) async fn set_size(&self, size: u64) -> io::Result<()> {
        self.change(self.file()?, move |volume, file| volume.set_len(file, size)).await
    }

    pub(crate) async fn set_times(&self, times: Times) -> io::Result<()> {
        self.change(self.file()?, move |volume, file| volume.set_times(file, times)).await
    }

    /// Returns the number of bytes written, which is less than all only if an error stopped the write.
    pub(crate) async fn write(&self, bytes: Bytes, offset: u64) -> io::Result<u64> {
        let mut done = 0;
        loop {
            let rest = bytes.slice(done..);
            let at = Offset::At(offset.saturating_add(done as u64));
            match self.change(self.file()?, move |volume, file| volume.write_some(file, at, &rest)).await {
                Ok(written) if done + written < bytes.len() => done += written,
                Ok(_) => return Ok(bytes.len() as u64),
                Err(_) if done > 0 => return Ok(done as u64),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reports a read that `wasmtime-wasi` has failed with an I/O error.
    pub(super) async fn report_failed_read(&self) {
        let volume = self.claim.volume.clone();
        let file = file_of(&self.descriptor).clone();
        spawn_blocking(keeping_turn(move || volume.report_read_error(&*file, &Errno::IO.into()))).await;
    }

    pub(super) fn stream(&self, at: Offset) -> io::Result<FileWriter> {
        Ok(FileWriter::new(Some(self.claim.volume.clone()), self.file()?, at).holding(self.claim.locks.clone()))
    }

    /// Syncs the local file, and at the same time all earlier changes of the volume on its copies.
    pub(crate) async fn sync(&self, flush: Flush) -> io::Result<()> {
        let claim = self.claim.clone();
        let file = file_of(&self.descriptor).clone();
        let seq = claim.volume.request_sync();
        let local = move || {
            if claim.has_failed_sync.load(Ordering::Relaxed) {
                return Err(Errno::IO.into());
            }
            let synced = claim.volume.sync_local(file, flush);
            // A fence can be lifted, and a replicated volume remembers a failed disk itself.
            claim.has_failed_sync.fetch_or(synced.is_err() && !claim.volume.is_replicated(), Ordering::Relaxed);
            synced
        };
        spawn_blocking(keeping_turn(local)).await?;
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
        spawn_blocking(keeping_turn(move || apply(&claim.volume, &file))).await
    }

    fn file(&self) -> io::Result<Arc<File>> {
        match &self.descriptor {
            Descriptor::File(file) if file.perms.write_not_permitted() => Err(Errno::PERM.into()),
            Descriptor::File(file) => Ok(file.file.clone()),
            Descriptor::Dir(_) => Err(Errno::BADF.into()),
        }
    }
}
