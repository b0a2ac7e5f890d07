//! The operations on paths, for all versions of WASI.
//!
//! A call borrows nothing from its instance. It resolves its paths and does its work in one visit to a file thread. If it
//! has to wait for something, it leaves the thread and starts again afterward.

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use dhow_tree::{Base, Entry, Last, Open, Opened, Place, Status};
use dhow_volume::{Flush, Times, Volume};
use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;
use wasmtime_wasi::FsPerms;
use wasmtime_wasi::filesystem::{self as wasi, Descriptor, OpenMode};
use wasmtime_wasi::runtime::spawn_blocking;

use crate::accounts::background::keeping_turn;
use crate::accounts::file_account::file_of;
use crate::accounts::quota::{Quota, SpaceNeeded};
use crate::files::Files;
use crate::files::api_access::AccessDir;
use crate::files::claims::Claimed;
use crate::files::claims::locks::{self, LockDir, Locks};
use crate::files::devices::Device;
use crate::files::handles::Handle;
use crate::files::working_dir::{Intent, Lookup, Rule};
use crate::sqlite_logs::{self, Notice};

/// A path that a guest has given, with all that an operation on it needs.
pub(crate) struct Call {
    pub(super) files: Files,
    pub(super) locks: Arc<Locks>,
    pub(super) has_used_volume: Arc<AtomicBool>,
    pub(super) base: Base,
    pub(super) rule: Option<Arc<Rule>>,
    pub(super) path: String,
    /// Set if the path names a device without the help of a link.
    pub(super) device: Option<Device>,
}

/// A file, directory or device that the instance has yet to get.
pub(crate) struct NewDescriptor {
    pub(super) descriptor: Descriptor,
    pub(super) handle: Handle,
    pub(super) claim: Option<Arc<Volume>>,
    /// See [`Handles::may_be_shared`](crate::files::handles::Handles::may_be_shared).
    pub(super) may_be_shared: bool,
}

/// The requirement of an operation on the volume of its last path.
#[derive(Clone, Copy)]
enum Need {
    Nothing,
    /// That its copies keep up.
    Room,
    /// That too, and space for a name that is new.
    Space(SpaceNeeded),
}

/// The paths of an operation, and what it has waited for.
struct Request {
    paths: Vec<(Call, Last, Intent)>,
    need: Need,
    has_renewed: bool,
    has_room: bool,
    /// The volume in which it has got its space.
    reserved: Option<Arc<Quota>>,
}

enum Wait {
    Access(Arc<AccessDir>),
    Room(Arc<Volume>),
    Space(Arc<Quota>, SpaceNeeded),
}

type Work<T> = Box<dyn FnOnce(&Files, &mut [Place]) -> io::Result<T> + Send>;

enum Step<T> {
    Done(T),
    Waits(Wait, Request, Work<T>),
}

impl Call {
    pub(crate) async fn status(self, follow: bool) -> io::Result<Status> {
        let of_device = |device: Device| Ok(Status::from(&device.host_file()?.metadata()?));
        if let Some(device) = self.device {
            return of_device(device);
        }
        self.run(last(follow), Intent::Look, Need::Nothing, move |files, place| {
            Device::at(place.path()).map_or_else(|| status_of(files, place), of_device)
        })
        .await
    }

    pub(crate) async fn read_link(self) -> io::Result<String> {
        self.run(Last::NoFollow, Intent::Look, Need::Nothing, |_, place| place.read_link()).await
    }

    pub(crate) async fn list(self) -> io::Result<Vec<Entry>> {
        let files = self.files.clone();
        let dir = self.run(Last::Follow, Intent::Open, Need::Nothing, |_, place| Ok(place.clone())).await?;
        // On this thread, the entries count toward the container's memory.
        dhow_tasks::spawn_blocking(keeping_turn(move || files.tree().list(&dir))).await?
    }

    /// `sync` follows each write.
    pub(crate) async fn open(self, open: Open, sync: Option<Flush>) -> io::Result<NewDescriptor> {
        // WASI has no name for "too many open files"; this is the one for what the host has no more of.
        let permit = self.files.account().room().ok_or(Errno::NOMEM)?;
        let new = match self.device {
            Some(device) => open_device(device, open)?,
            None => {
                let (intent, need) = match open {
                    Open { create: true, .. } => (Intent::CreateFile, Need::Space(SpaceNeeded::Name)),
                    Open { truncate: true, .. } => (Intent::Open, Need::Room),
                    _ => (Intent::Open, Need::Nothing),
                };
                self.run(open.last(), intent, need, move |files, place| open_place(files, place, open, sync)).await?
            }
        };
        permit.hold(file_of(&new.descriptor));
        Ok(new)
    }

    /// `open` has the instance's files, of which one may be the database that the directory locks.
    pub(crate) async fn create_dir(self, open: Vec<Arc<File>>) -> io::Result<()> {
        let locks = self.locks.clone();
        let create = move |files: &Files, place: &mut Place| match LockDir::at(files.tree(), place) {
            Some(lock_dir) => lock_dir.create(open, &locks),
            None => files.tree().create_dir(place).map(|()| None),
        };
        let need = Need::Space(SpaceNeeded::Directory);
        match self.run(Last::Name, Intent::CreateDirectory, need, create).await? {
            Some(taken) => taken.confirm().await,
            None => Ok(()),
        }
    }

    pub(crate) async fn remove_dir(self) -> io::Result<()> {
        let locks = self.locks.clone();
        // WASI reports a link that leads out of reach, where Linux would only find that it is no directory.
        let through_link = self.path.ends_with('/').then(|| (self.base.clone(), self.path.clone()));
        self.run(Last::Name, Intent::Look, Need::Room, move |files, place| {
            if let Some((base, path)) = through_link.filter(|_| place.kind() == Some(FileType::Symlink))
                && let Err(error) = files.tree().resolve(&base, &path, Last::Follow)
                && Errno::from_io_error(&error) == Some(Errno::PERM)
            {
                return Err(error);
            }
            let lock_dir = LockDir::at(files.tree(), place);
            let removed = files.tree().remove_dir(place);
            match lock_dir {
                Some(lock_dir) => lock_dir.release(removed, &locks),
                None => removed,
            }
        })
        .await
    }

    /// A program's own SQLite commits by removing its journal, and by default does not sync that. A journal that came back
    /// after a power cut or a failover would undo the commit, so its removal is durable unless nothing here ever syncs.
    pub(crate) async fn remove_file(self) -> io::Result<()> {
        let remove = |files: &Files, place: &mut Place| {
            let claim = leave(files, place);
            files.tree().remove_file(place)?;
            let (Some((volume, dir)), Some(database)) = (claim, place.name().strip_suffix("-journal")) else {
                return Ok(None);
            };
            if !volume.has_synced() {
                return Ok(None);
            }
            let seq = volume.request_sync();
            let database = locks::id_at(&dir, database);
            database.inspect(|id| volume.set_in_doubt(*id, true));
            volume.sync_parent(&dir, place.name())?;
            Ok(Some((volume, seq, database)))
        };
        if let Some((volume, seq, database)) = self.run(Last::Name, Intent::Look, Need::Room, remove).await? {
            volume.confirmed(seq).await?;
            database.inspect(|id| volume.set_in_doubt(*id, false));
        }
        Ok(())
    }

    pub(crate) async fn symlink(self, target: String) -> io::Result<()> {
        // WASI forbids it, but wasi-libc and Go reach all files through preopened directories.
        if target.starts_with('/') && self.base.is_confined() {
            return Err(Errno::PERM.into());
        }
        let need = Need::Space(SpaceNeeded::Link);
        self.run(Last::Name, Intent::CreateFile, need, move |files, place| files.tree().symlink(&target, place)).await
    }

    pub(crate) async fn set_times(self, follow: bool, times: Times) -> io::Result<()> {
        self.run(last(follow), Intent::Look, Need::Room, move |files, place| files.tree().set_times(place, times)).await
    }

    pub(crate) async fn link(self, follow: bool, to: Self) -> io::Result<()> {
        // As in Wasmtime.
        if follow {
            return Err(Errno::INVAL.into());
        }
        let paths = vec![(self, Last::NoFollow, Intent::Look), (to, Last::Name, Intent::CreateFile)];
        let link = |files: &Files, places: &mut [Place]| {
            let [from, to] = in_one_quota(files, places)?;
            files.tree().link(from, to)
        };
        Request::new(paths, Need::Space(SpaceNeeded::Name)).run(Box::new(link)).await
    }

    pub(crate) async fn rename(self, to: Self) -> io::Result<()> {
        let paths = vec![(self, Last::Name, Intent::Look), (to, Last::Name, Intent::CreateFile)];
        let rename = |files: &Files, places: &mut [Place]| {
            let [from, to] = in_one_quota(files, places)?;
            claimed_parent(files, from).map_or(Ok(()), |(_, dir)| sqlite_logs::renaming(&dir, from.name()))?;
            leave(files, to);
            files.tree().rename(from, to)?;
            files.note_written(to);
            Ok(())
        };
        Request::new(paths, Need::Room).run(Box::new(rename)).await
    }

    /// Syncs a directory that is known by its path.
    pub(crate) async fn sync(self, flush: Flush) -> io::Result<()> {
        let open = |files: &Files, place: &mut Place| {
            let claim = files.tree().root_of(place).claim.clone();
            Ok(dhow_files::if_found(place.reopen(OFlags::RDONLY))?.map(|dir| (dir, claim)))
        };
        match self.run(Last::Follow, Intent::Look, Need::Nothing, open).await? {
            Some((dir, claim)) => Claimed::alone(directory(Arc::new(dir))?, claim).sync(flush).await,
            None => Ok(()),
        }
    }

    /// Opens the container's own copy of a file or directory, because a lock in the image would affect other containers.
    pub(super) async fn open_own(self) -> io::Result<Arc<File>> {
        let permit = self.files.account().room().ok_or(Errno::NOLCK)?;
        let open = |files: &Files, place: &mut Place| {
            files.tree().copy_up(place)?;
            place.reopen(OFlags::RDONLY)
        };
        let file = Arc::new(self.run(Last::Follow, Intent::Look, Need::Nothing, open).await?);
        permit.hold(&file);
        Ok(file)
    }

    async fn run<T: Send + 'static>(
        self,
        last: Last,
        intent: Intent,
        need: Need,
        work: impl FnOnce(&Files, &mut Place) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        Request::new(vec![(self, last, intent)], need).run(Box::new(|files, places| work(files, &mut places[0]))).await
    }

    fn resolve(&self, last: Last, intent: Intent) -> io::Result<Place> {
        let tree = self.files.tree();
        let lookup = Lookup { files: &self.files, base: &self.base, path: &self.path, last, intent };
        let place = self.rule.as_ref().map_or_else(|| lookup.as_sent(), |rule| rule.resolve(&lookup));
        // A failure may depend on a volume too.
        if place.as_ref().map_or(self.files.mounts().next().is_some(), |place| tree.root_of(place).mounted().is_some())
        {
            self.has_used_volume.store(true, Ordering::Relaxed);
        }
        place
    }
}

impl Request {
    fn new(paths: Vec<(Call, Last, Intent)>, need: Need) -> Self {
        Self { paths, need, has_renewed: false, has_room: false, reserved: None }
    }

    /// It is cancelled if it is dropped before its work has a thread.
    async fn run<T: Send + 'static>(mut self, mut work: Work<T>) -> io::Result<T> {
        loop {
            let step = move || {
                Ok::<_, io::Error>(match self.prepare()? {
                    Ok(mut places) => Step::Done(work(&self.paths[0].0.files, &mut places)?),
                    Err(wait) => Step::Waits(wait, self, work),
                })
            };
            let wait;
            (wait, self, work) = match spawn_blocking(keeping_turn(step)).await? {
                Step::Done(result) => return Ok(result),
                Step::Waits(wait, request, work) => (wait, request, work),
            };
            self.wait(wait).await?;
        }
    }

    /// Resolves the paths, or returns what to wait for first. Blocks.
    fn prepare(&mut self) -> io::Result<Result<Vec<Place>, Wait>> {
        let files = &self.paths[0].0.files;
        let places = self.paths.iter().map(|(call, last, intent)| call.resolve(*last, *intent));
        let places = places.collect::<io::Result<Vec<Place>>>()?;
        if let Some(access) = places.iter().find_map(|place| files.stale_access(place)).filter(|_| !self.has_renewed) {
            return Ok(Err(Wait::Access(access.clone())));
        }
        let place = &places[places.len() - 1];
        let root = files.tree().root_of(place);
        if matches!(self.need, Need::Nothing) || root.read_only {
            return Ok(Ok(places));
        }
        if let Some(claim) = root.claim.as_ref().filter(|claim| !self.has_room && !claim.has_room()) {
            return Ok(Err(Wait::Room(claim.clone())));
        }
        if let (Need::Space(need), None, Some(quota)) = (self.need, place.kind(), files.quota(place))
            && !self.reserved.as_ref().is_some_and(|reserved| Arc::ptr_eq(reserved, quota))
            && !quota.take_known(need)
        {
            return Ok(Err(Wait::Space(quota.clone(), need)));
        }
        Ok(Ok(places))
    }

    async fn wait(&mut self, wait: Wait) -> io::Result<()> {
        match wait {
            Wait::Access(access) => {
                access.renew().await?;
                self.has_renewed = true;
            }
            Wait::Room(claim) => {
                claim.room().await?;
                self.has_room = true;
            }
            Wait::Space(quota, need) if quota.clone().take(need).await => self.reserved = Some(quota),
            Wait::Space(..) => return Err(Errno::NOSPC.into()),
        }
        Ok(())
    }
}

fn last(follow: bool) -> Last {
    if follow { Last::Follow } else { Last::NoFollow }
}

fn status_of(files: &Files, place: &Place) -> io::Result<Status> {
    let is_claimed_file = files.tree().root_of(place).claim.is_some() && place.kind() == Some(FileType::RegularFile);
    if is_claimed_file && place.metadata().is_some_and(sqlite_logs::measuring) {
        return Ok(Status::from(&place.reopen(OFlags::RDONLY)?.metadata()?));
    }
    files.tree().status(place)
}

fn open_device(device: Device, open: Open) -> io::Result<NewDescriptor> {
    Ok(NewDescriptor {
        descriptor: device.open(open)?,
        handle: Handle::Device(device),
        claim: None,
        may_be_shared: false,
    })
}

fn open_place(files: &Files, place: &mut Place, open: Open, sync: Option<Flush>) -> io::Result<NewDescriptor> {
    if let Some(device) = Device::at(place.path()) {
        return open_device(device, open);
    }
    if open.truncate && !open.exclusive {
        leave(files, place);
    }
    let opened = files.tree().open(place, open)?;
    let root = files.tree().root_of(place);
    let claim = root.claim.clone();
    let (descriptor, handle) = match opened {
        Opened::Directory { file, base } => {
            let is_by_path = file.is_none();
            // Each needs a file of its own, by which it is counted.
            let file = file.map_or_else(|| placeholder()?.dir.try_clone().map(Arc::new), Ok)?;
            (directory(file)?, Handle::Directory { base, is_by_path, rule: None })
        }
        Opened::File { file, is_readable, is_writable } => {
            if is_writable {
                files.note_written(place);
            }
            if claim.is_some() {
                sqlite_logs::notify(&file, Notice::Opened)?;
            }
            let mut mode = OpenMode::empty();
            mode.set(OpenMode::READ, is_readable);
            mode.set(OpenMode::WRITE, is_writable);
            let perms = if root.read_only || place.is_in_image() { FsPerms::ReadOnly } else { FsPerms::ReadWrite };
            let in_image = place.is_in_image().then(|| place.path().to_owned());
            (Descriptor::File(wasi::File::new(file, perms, mode, false)), Handle::File { sync, in_image })
        }
    };
    let may_be_shared =
        root.mounted().is_some_and(|(mount, _)| mount.read_only && !mount.is_persistent) && claim.is_none();
    Ok(NewDescriptor { descriptor, handle, claim, may_be_shared })
}

/// Returns a directory's descriptor. Its permissions are never consulted: the tree decides what may be changed.
fn directory(file: Arc<File>) -> io::Result<Descriptor> {
    let mut dir = placeholder()?.clone();
    dir.dir = file;
    Ok(Descriptor::Dir(dir))
}

/// Returns what the descriptor of a directory holds if that is known by its path. It is no directory, so nothing can be
/// opened through it.
pub(crate) fn placeholder() -> io::Result<&'static wasi::Dir> {
    static PLACEHOLDER: OnceLock<wasi::Dir> = OnceLock::new();
    if let Some(dir) = PLACEHOLDER.get() {
        return Ok(dir);
    }
    let dir = wasi::Dir::new(File::open("/dev/null")?, FsPerms::ReadOnly, OpenMode::READ, false);
    Ok(PLACEHOLDER.get_or_init(|| dir))
}

/// Tells the node's SQLite that a file of a claim is about to lose its content. Returns its [`claimed_parent`].
fn leave(files: &Files, place: &Place) -> Option<(Arc<Volume>, Arc<File>)> {
    claimed_parent(files, place).inspect(|(_, dir)| sqlite_logs::removing(dir, place.name()))
}

/// Returns the claim and the directory of a regular file that a guest may change.
fn claimed_parent(files: &Files, place: &Place) -> Option<(Arc<Volume>, Arc<File>)> {
    let claim = files.tree().root_of(place).claim.clone().filter(|_| place.kind() == Some(FileType::RegularFile))?;
    Some((claim, files.tree().writable_parent(place).ok()?))
}

/// Volumes with a size limit share a file system, but to a guest each is one of its own.
fn in_one_quota<'a>(files: &Files, places: &'a mut [Place]) -> io::Result<&'a mut [Place; 2]> {
    let places: &mut [Place; 2] = places.try_into().expect("a rename or link has two paths");
    let [from, to] = places.each_ref().map(|place| files.quota(place).map(Arc::as_ptr));
    if from == to { Ok(places) } else { Err(Errno::XDEV.into()) }
}
