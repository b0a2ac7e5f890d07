//! Finds the files of SQLite databases: at a path of the container, or in the hidden directory of a volume. All calls block.

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dhow_files::{Found, if_found};
use dhow_host::{DatabaseLocation, FileAccount, SpaceNeeded};
use dhow_volume::{Damage, Volume};
use rustix::fs::{self as sys, AtFlags, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::names::encode;
use super::{DATABASE_NOUN, DEFAULT, DIRECTORY, Dir, HIDDEN, SQLITE, StoreLocation, Stores, Unsaved};

const NAMED: &str = "sqlite-named";
const SCRATCH: &str = "sqlite-scratch";
const TEMPORARY: &str = "sqlite-temporary";
/// The name of a database in a hidden directory.
const MAIN: &str = "main.db";

/// The name of a database's file, which need not exist. Its journal and log have the same name with a suffix.
#[derive(Clone)]
pub(crate) struct DatabaseFile {
    pub(crate) dir: Arc<Dir>,
    name: Arc<str>,
    /// Its path in the container. It is relative if no mount shows the file.
    pub(crate) path: Arc<str>,
    /// Dhow has chosen its place.
    pub(crate) is_hidden: bool,
}

/// A hidden place of the database of a path, as Dhow 0.5 chose it.
pub(crate) struct HiddenPlace<'a> {
    location: StoreLocation,
    mount: Option<&'a Path>,
    name: String,
    /// The path that the program has asked for.
    path: PathBuf,
}

impl DatabaseFile {
    fn hidden(dir: Arc<Dir>, mount: Option<&Path>, below: &[&str]) -> Self {
        let path = mount.unwrap_or(Path::new("")).join(HIDDEN).join(below.join("/")).join(MAIN);
        Self { dir, name: MAIN.into(), path: path.to_string_lossy().into(), is_hidden: true }
    }

    /// Returns a database in a directory of a claim that no container has asked for.
    pub(crate) fn in_claim(
        account: &Arc<FileAccount>,
        volume: Arc<Volume>,
        dir: BorrowedFd<'_>,
        name: &str,
    ) -> io::Result<Self> {
        let dir = Dir::new(account, sys::openat(dir, ".", DIRECTORY, Mode::empty())?, volume, false)?;
        Ok(Self { dir: Arc::new(dir), name: name.into(), path: name.into(), is_hidden: false })
    }

    /// Reads at most `len` bytes of one of its files.
    pub(crate) fn read(&self, file: &File, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        let mut read = 0;
        let report = |error: &io::Error| self.dir.volume.report_read_error(file, error);
        while read < len {
            match file.read_at(&mut bytes[read..], offset + read as u64).inspect_err(report)? {
                0 => break,
                more => read += more,
            }
        }
        bytes.truncate(read);
        Ok(bytes)
    }

    pub(crate) fn name(&self, suffix: &str) -> String {
        [&self.name, suffix].concat()
    }

    pub(crate) fn stat(&self, suffix: &str) -> io::Result<Option<Stat>> {
        if_found(sys::statat(&*self.dir, self.name(suffix), AtFlags::SYMLINK_NOFOLLOW).map_err(Into::into))
    }

    pub(crate) fn has_content(&self, suffix: &str) -> io::Result<bool> {
        Ok(self.stat(suffix)?.is_some_and(|stat| stat.st_size > 0))
    }

    /// Tells whether an open file still has this name.
    pub(crate) fn names(&self, suffix: &str, file: &File) -> io::Result<bool> {
        Ok(self.stat(suffix)?.map(|stat| stat.st_ino) == Some(sys::fstat(file)?.st_ino))
    }

    /// Tells whether the file's mode or its file system forbids writing.
    pub(crate) fn is_protected(&self) -> bool {
        let access = sys::accessat(&*self.dir, &*self.name, sys::Access::WRITE_OK, AtFlags::empty());
        matches!(access, Err(Errno::ACCESS | Errno::ROFS))
    }

    /// Opens a regular file without following a link.
    pub(crate) fn open(&self, suffix: &str, flags: OFlags) -> io::Result<File> {
        // Without `NONBLOCK`, opening a named pipe would wait forever.
        let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = self.dir.volume.open(&*self.dir, self.name(suffix), flags)?;
        if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
    }

    /// Creates a file in place of any that has its name, up to `excess` bytes beyond the volume's size.
    pub(crate) fn create(&self, suffix: &str, excess: u64) -> io::Result<File> {
        self.remove(suffix)?;
        self.dir.take_beyond(SpaceNeeded::Name, excess)?;
        self.open(suffix, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)
    }

    /// Removes a file, if it exists.
    pub(crate) fn remove(&self, suffix: &str) -> io::Result<()> {
        if_found(self.dir.volume.remove_file(&*self.dir, self.name(suffix))).map(drop)
    }

    pub(crate) fn rename(&self, suffix: &str, to: &Self, to_suffix: &str) -> io::Result<()> {
        self.dir.volume.rename(&*self.dir, self.name(suffix), &*to.dir, to.name(to_suffix))
    }

    pub(crate) fn report(&self, damage: Damage) {
        if !self.dir.is_in_claim() {
            tracing::warn!(path = &*self.path, ?damage, "a database is damaged");
        }
        self.dir.volume.report_damage(&*self.dir, (*self.name).as_ref(), damage);
    }
}

impl HiddenPlace<'_> {
    /// Removes the place's directory, if it is empty.
    pub(crate) fn remove(&self) -> io::Result<()> {
        self.location.find_dir(&[NAMED], false)?.map_or(Ok(()), |dir| dir.volume.remove_dir(&dir, &self.name))
    }
}

impl Stores {
    pub(crate) fn has_default_volume(&self) -> bool {
        self.volumes.contains_key(DEFAULT)
    }

    /// Returns the database of a label. `None` if its directory does not exist and cannot be created.
    pub(crate) fn labeled_database(&self, label: &str) -> io::Result<Option<DatabaseFile>> {
        let name = encode(label)?;
        let is_own_volume = label == DEFAULT || self.volumes.contains_key(label);
        let below: &[&str] = if is_own_volume { &[SQLITE] } else { &[NAMED, &name] };
        let mount = self.location(label).and_then(|location| self.mount_of(&location));
        Ok(self.open(SQLITE, label)?.map(|dir| DatabaseFile::hidden(dir, mount, below)))
    }

    /// Returns a database that ends with the container, whichever volumes it has.
    pub(crate) fn scratch_database(&self, name: &str) -> io::Result<Option<DatabaseFile>> {
        let below = [SCRATCH, &encode(name)?];
        let find = || self.scratch().map_or(Ok(None), |location| location.dir(&below));
        Ok(self.open_once((SCRATCH, name.to_owned()), find)?.map(|dir| DatabaseFile::hidden(dir, None, &below)))
    }

    /// Returns an unused name for a temporary file. An unnamed file would escape the limit on ephemeral storage.
    pub(crate) fn temporary_file(&self) -> io::Result<DatabaseFile> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let find = || self.scratch().map_or(Ok(None), |location| location.dir(&[TEMPORARY]));
        let dir = self.open_once((TEMPORARY, String::new()), find)?;
        let dir = dir.ok_or_else(|| io::Error::other("the container has no scratch directory"))?;
        let name: Arc<str> = NEXT.fetch_add(1, Ordering::Relaxed).to_string().into();
        Ok(DatabaseFile { dir, path: name.clone(), name, is_hidden: true })
    }

    /// Returns the hidden places of a path: in each volume that is mounted above it, from the innermost, and then in the
    /// default store. Dhow 0.5 uses the first; it used the others before a mount was added.
    pub(crate) fn hidden_places(&self, path: &Path) -> io::Result<Vec<HiddenPlace<'_>>> {
        // A nested mount sorts after the one around it.
        let mounts = self.mounts.iter().rev();
        let above = mounts.filter_map(|(mount, location)| Some((location.clone(), path.strip_prefix(mount).ok()?)));
        let place = |(location, name): (StoreLocation, &Path)| {
            let name = encode(&name.to_string_lossy())?;
            Ok(HiddenPlace { mount: self.mount_of(&location), location, name, path: path.to_owned() })
        };
        above.chain(self.default().map(|location| (location, path))).map(place).collect()
    }

    /// Returns `None` if the place has no directory, and is not to get one.
    pub(crate) fn hidden_database(&self, place: &HiddenPlace<'_>, makes: bool) -> io::Result<Option<DatabaseFile>> {
        let below = [NAMED, &place.name];
        let Some(mut dir) = place.location.find_dir(&below, makes)? else { return Ok(None) };
        if !place.path.starts_with("/tmp") {
            dir = place.location.watch(dir, DATABASE_NOUN, &place.path.to_string_lossy());
        }
        Ok(self.share(dir, MAIN)?.map(|dir| DatabaseFile::hidden(dir, place.mount, &below)))
    }

    /// Returns the file of the database `path`. `None` if its directory is missing, and is not to be made.
    pub(crate) fn database_at(
        &self,
        at: &DatabaseLocation,
        path: &str,
        makes: bool,
    ) -> io::Result<Option<DatabaseFile>> {
        let volume = at.claim.clone().unwrap_or_else(Volume::unmanaged);
        volume.check()?;
        let mut root = Found::open(&at.host.root, &at.host.below)?;
        let mut below = at.host.rest.clone();
        if at.is_single_file {
            // SQLite needs a directory and a name. It only reads there.
            let file = std::fs::read_link(root.path())?;
            below = file.file_name().ok_or(Errno::NOENT)?.into();
            root = Found::open(file.parent().ok_or(Errno::NOENT)?, Path::new(""))?;
        }
        let read_only = at.host.read_only || at.is_single_file;
        let open = |below: &Path| -> io::Result<Dir> {
            let fd = sys::open(Found::open(&root.path(), below)?.path(), DIRECTORY, Mode::empty())?;
            Dir::new(&self.account, fd, volume.clone(), read_only)
        };
        let (Some(parent), Some(name)) = (below.parent(), below.file_name().and_then(|name| name.to_str())) else {
            return Err(Errno::ISDIR.into());
        };
        let dir = match if_found(open(parent))? {
            Some(dir) => dir,
            None if makes && !read_only => {
                let existing = parent.ancestors().find_map(|above| Some((open(above).ok()?, above)));
                let (mut dir, above) = existing.ok_or(Errno::NOENT)?;
                for name in parent.iter().skip(above.iter().count()) {
                    dir = dir.enter(name.to_str().ok_or(Errno::NOENT)?, true)?.ok_or(Errno::NOENT)?;
                }
                dir
            }
            None => return Ok(None),
        };
        let dir = Dir { unsaved: (!at.is_in_volume).then(|| Unsaved::File(path.into())), ..dir };
        Ok(self.share(dir, name)?.map(|dir| DatabaseFile {
            dir,
            name: name.into(),
            path: path.into(),
            is_hidden: false,
        }))
    }

    /// Counts a database among the open stores, and lets its connections share one descriptor of its directory.
    fn share(&self, dir: Dir, name: &str) -> io::Result<Option<Arc<Dir>>> {
        let stat = sys::fstat(&dir)?;
        self.open_once((MAIN, format!("{} {} {} {name}", stat.st_dev, stat.st_ino, dir.read_only)), || Ok(Some(dir)))
    }

    fn mount_of(&self, location: &StoreLocation) -> Option<&Path> {
        let is_same = |other: &StoreLocation| {
            (&other.root, &other.below, other.read_only) == (&location.root, &location.below, location.read_only)
        };
        self.mounts.iter().find(|(_, other)| is_same(other)).map(|(mount, _)| mount.as_path())
    }
}
