//! Builds a container's file system: volume directories, single files from volumes and the standard files of every
//! container, layered over the files of its image.
//!
//! Only directories can be mounted into a guest. A single file is therefore hard-linked into a directory of its own, so
//! that writes reach the volume, and that directory is mounted at the file's parent path. The image's files at that
//! path are added to it. Symbolic links of the image that point from there to another directory are not followed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use dhow_agent::files::MESSAGE_BYTES_MAX;
use dhow_files::Found;
use dhow_image::{Image, Store};
use dhow_runtime_contract::{Mount, Scratch};

use crate::layout::AttemptDir;
use crate::volumes::VolumeDir;

/// Where every container can write, whatever it mounts.
pub(crate) const TMP: &str = "/tmp";
const DEV: &str = "/dev";

/// What a container sees.
#[derive(Debug, Default)]
pub(crate) struct ContainerFiles {
    pub(crate) mounts: Vec<Mount>,
    pub(crate) scratch: Vec<Scratch>,
    /// The read-only directories of the image that nothing else replaces.
    pub(crate) image: Vec<Mount>,
    /// Whether a file is mounted into [`TMP`] that may be written.
    pub(crate) writes_in_tmp: bool,
}

/// A directory that an image provides: all its files, or those of a mounted layer.
#[derive(Debug)]
pub(crate) struct ImageDir {
    /// Has the files under their full paths.
    pub(crate) root: PathBuf,
    pub(crate) guest: String,
    /// Whether the container gets a copy of its own.
    pub(crate) is_writable: bool,
}

impl ImageDir {
    /// Lists the directories of an image. A layer that is mounted at the working directory is writable.
    pub(crate) fn all(store: &Store, image: &Image) -> Vec<Self> {
        let merged = image.files.iter().map(|files| (store.files(files), "/"));
        let mounted = image.layers.iter().map(|layer| (store.layer(layer), layer.directory.as_str()));
        let writable = image.defaults.working_dir.as_deref().filter(|dir| *dir != "/");
        let all = merged.chain(mounted);
        all.map(|(root, guest)| Self { root, guest: guest.to_owned(), is_writable: writable == Some(guest) }).collect()
    }

    /// Returns the directory that has a path.
    pub(crate) fn innermost<'a>(all: &'a [Self], path: &str) -> Option<&'a Self> {
        let above = all.iter().filter(|dir| same(&dir.guest, path) || inside(path, &dir.guest).is_some());
        above.max_by_key(|dir| dir.guest.len())
    }
}

/// Why a view cannot be made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContainerFilesError {
    /// A file and a directory want the same place.
    #[error("cannot mount the file `{file}` into the volume at `{dir}`: mount it elsewhere, or add it to that volume")]
    Nested {
        /// The file.
        file: String,
        /// The directory.
        dir: String,
    },
    /// A file of another file system cannot have a second name here.
    #[error(
        "the file `{0}` can only be mounted with `readOnly: true`: it is on a different file system than the node's data"
    )]
    OtherFileSystem(String),
    /// The disk said no.
    #[error("cannot mount the file `{file}`")]
    Io {
        /// The file.
        file: String,
        /// What the disk said.
        #[source]
        source: io::Error,
    },
}

impl ContainerFiles {
    /// From what the container mounts, directories and files, the files that it has anyway, and the directories of
    /// its image; `private` is a directory for what is made for this container alone. What is there of an earlier call stays.
    pub(crate) fn make(
        private: &AttemptDir,
        mounted: Vec<Mount>,
        own: Vec<(String, String)>,
        image: &[ImageDir],
    ) -> Result<Self, ContainerFilesError> {
        let (files, mounts): (Vec<_>, Vec<_>) = mounted.into_iter().partition(is_file);
        let writes_in_tmp = files.iter().any(|file| !file.read_only && split(&file.guest).0 == TMP);
        let mut view = ContainerFiles { mounts, writes_in_tmp, ..ContainerFiles::default() };
        let replaced = files.iter().map(|file| &file.guest).chain(own.iter().map(|(path, _)| path));
        let below = Below { image, replaced: replaced.cloned().collect() };
        let mut groups: BTreeMap<&str, Vec<(&str, &Mount)>> = BTreeMap::new();
        for file in &files {
            let (parent, name) = split(&file.guest);
            if let Some(dir) = view.mounts.iter().find(|mount| same(&mount.guest, parent)) {
                return Err(ContainerFilesError::Nested { file: file.guest.clone(), dir: dir.guest.clone() });
            }
            groups.entry(parent).or_default().push((name, file));
        }
        let groups = groups.into_iter().map(|(parent, files)| {
            // In a volume, the image is not seen.
            let below = Some(&below).filter(|_| !view.covers(parent));
            group(private, parent, &files, below)
        });
        let groups: Vec<Mount> = groups.collect::<Result<_, _>>()?;
        view.add_own(&private.on_disk, &groups, own)?;
        view.add_tmp(&private.on_disk, &groups);
        view.add_image(&private.on_disk, &groups, image);
        view.mounts.extend(groups);
        for Scratch { guest, host, .. } in &view.scratch {
            below.fill(guest, host, copy)?;
        }
        for dir in image.iter().filter(|dir| dir.is_writable) {
            view.add_mount_points(&private.on_disk.join(encode(&dir.guest)), &dir.guest);
        }
        Ok(view)
    }

    /// Creates the directories of mounts in the container's copy of `guest`, so that they and their parents are listed.
    fn add_mount_points(&self, host: &Path, guest: &str) {
        for path in self.mounts.iter().filter_map(|mount| inside(&mount.guest, guest)) {
            // A file may be in the way. The mount works all the same.
            if let Err(error) = Found::make(host, Path::new(path)) {
                tracing::debug!(path, %error, "creating a mount point failed");
            }
        }
    }

    /// Adds the image's directories, except in volumes and where the container already has a directory of its own.
    fn add_image(&mut self, private: &Path, groups: &[Mount], image: &[ImageDir]) {
        for ImageDir { root, guest, is_writable } in image {
            let mut own = groups.iter().map(|group| &group.guest).chain(self.scratch.iter().map(|dir| &dir.guest));
            if self.is_mounted(guest) || own.any(|own| same(own, guest)) {
                continue;
            }
            if *is_writable {
                let host = private.join(encode(guest));
                self.scratch.push(Scratch { host, guest: guest.clone(), files: Vec::new(), read_only: false });
            } else {
                self.image.push(Mount {
                    host: root.clone(),
                    below: guest.trim_start_matches('/').into(),
                    guest: guest.clone(),
                    read_only: true,
                    volume: None,
                    is_persistent: false,
                });
            }
        }
    }

    /// The files that lie in a volume are the volume's; those that lie beside mounted files go to them.
    fn add_own(
        &mut self,
        private: &Path,
        groups: &[Mount],
        own: Vec<(String, String)>,
    ) -> Result<(), ContainerFilesError> {
        for (path, content) in own {
            let (parent, name) = split(&path);
            if self.mounts.iter().any(|mount| inside(&path, &mount.guest).is_some()) {
                continue;
            }
            if let Some(group) = groups.iter().find(|group| same(&group.guest, parent)) {
                unless_there(create(&mut content.as_bytes(), &group.host.join(name)))
                    .map_err(|source| ContainerFilesError::Io { file: path.clone(), source })?;
                continue;
            }
            let file = (name.to_owned(), content);
            match self.scratch.iter_mut().find(|scratch| scratch.guest == parent) {
                Some(scratch) => scratch.files.push(file),
                None => {
                    let host = private.join(encode(parent));
                    self.scratch.push(Scratch { host, guest: parent.to_owned(), files: vec![file], read_only: false });
                }
            }
        }
        Ok(())
    }

    /// Unless a volume is mounted there, or above.
    fn add_tmp(&mut self, private: &Path, groups: &[Mount]) {
        let volume = self.mounts.iter().any(|mount| same(&mount.guest, TMP) || inside(TMP, &mount.guest).is_some());
        let there = groups.iter().any(|group| group.guest == TMP) || self.scratch.iter().any(|own| own.guest == TMP);
        if !volume && !there {
            let (host, guest) = (private.join(encode(TMP)), TMP.to_owned());
            self.scratch.push(Scratch { host, guest, files: Vec::new(), read_only: false });
        }
    }

    /// Adds the directory through which programs reach the devices, if the termination message has not.
    pub(crate) fn add_dev(&mut self, private: &Path) {
        if !self.covers(DEV) {
            let (host, guest) = (private.join(encode(DEV)), DEV.to_owned());
            self.scratch.push(Scratch { host, guest, files: Vec::new(), read_only: false });
        }
    }

    /// Lets the container write everywhere, unless its image or a volume is at the root. The directory is made when a program
    /// first asks for directories.
    pub(crate) fn add_root(&mut self, private: &Path) {
        if self.image.is_empty() && !self.covers("/") {
            let (host, guest) = (private.join(encode("/")), "/".to_owned());
            self.scratch.push(Scratch { host, guest, files: Vec::new(), read_only: false });
        }
    }

    /// Leaves the container nothing to write to but what it mounts, and where it leaves its last word: the file `message`.
    pub(crate) fn protect(&mut self, message: &str) {
        let (kept, _) = split(message);
        self.scratch.iter_mut().for_each(|scratch| scratch.read_only = scratch.guest != kept);
        // What was made there for mounted files.
        let tmp = self.mounts.iter_mut().filter(|mount| mount.volume.is_none() && mount.guest == TMP);
        tmp.for_each(|mount| mount.read_only = !self.writes_in_tmp && kept != TMP);
    }

    /// Whether something is mounted at this path, or above.
    pub(crate) fn is_mounted(&self, path: &str) -> bool {
        self.mounts.iter().any(|mount| same(&mount.guest, path) || inside(path, &mount.guest).is_some())
    }

    /// Whether something was mounted or made for the container at this path, or above.
    pub(crate) fn covers(&self, path: &str) -> bool {
        let mounts = self.mounts.iter().map(|mount| &mount.guest);
        let mut all = mounts.chain(self.scratch.iter().map(|scratch| &scratch.guest));
        all.any(|guest| same(guest, path) || inside(path, guest).is_some())
    }

    /// Where a path of the guest lies on the host: the directory that it sees, and what follows.
    pub(crate) fn locate(&self, path: &str) -> Option<WritableFile> {
        let mounts = self.mounts.iter().chain(&self.image);
        let mounts = mounts.map(|mount| (&mount.guest, &mount.host, mount.below.as_path()));
        let own = self.scratch.iter().map(|scratch| (&scratch.guest, &scratch.host, Path::new("")));
        let found =
            mounts.chain(own).filter_map(|(guest, host, below)| Some((guest.len(), host, below, inside(path, guest)?)));
        let (_, host, below, rest) = found.max_by_key(|(length, ..)| *length)?;
        Some(WritableFile {
            root: VolumeDir { root: host.clone(), below: below.to_owned() },
            rest: PathBuf::from(rest),
        })
    }
}

fn is_file(mount: &Mount) -> bool {
    Found::open(&mount.host, &mount.below).and_then(|found| found.is_file()).unwrap_or_default()
}

/// A file that a guest can write.
#[derive(Clone, Debug)]
pub(crate) struct WritableFile {
    /// The directory that guests see.
    pub(crate) root: VolumeDir,
    /// The way from there.
    pub(crate) rest: PathBuf,
}

impl WritableFile {
    /// Whether the directory was ever made.
    pub(crate) fn may_exist(&self) -> bool {
        self.root.path().exists()
    }

    /// The end of the file as text; empty if there is none. A guest may have put links in its place: they are not
    /// followed out of its directory.
    pub(crate) fn read_end(&self) -> String {
        self.try_read_end().unwrap_or_else(|error| {
            tracing::debug!(%error, "reading a container's termination message failed");
            String::new()
        })
    }

    /// The file, whatever takes its name from now on. The files of a ConfigMap are links within their volume; links that
    /// lead out of what the guest sees are not followed.
    pub(crate) fn open(&self) -> io::Result<Found> {
        let root = Found::open(&self.root.root, &self.root.below)?;
        let found = Found::open(&root.path(), &self.rest)?;
        if found.is_file()? { Ok(found) } else { Err(io::ErrorKind::InvalidInput.into()) }
    }

    fn try_read_end(&self) -> io::Result<String> {
        let mut file = fs::File::open(self.open()?.path())?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(MESSAGE_BYTES_MAX)))?;
        let mut bytes = Vec::new();
        file.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// The files of an image, for directories that are seen in the place of its own.
struct Below<'a> {
    image: &'a [ImageDir],
    /// The paths at which other files are seen.
    replaced: Vec<String>,
}

impl Below<'_> {
    /// Puts what the image has in the directory `guest` into `dir`, unless that was made before.
    fn fill(&self, guest: &str, dir: &Path, share: Share) -> Result<(), ContainerFilesError> {
        let Some(ImageDir { root, .. }) = ImageDir::innermost(self.image, guest) else { return Ok(()) };
        let found = Found::open(root, Path::new(guest.trim_start_matches('/'))).ok();
        match found.filter(|found| found.is_dir().unwrap_or_default() && !dir.exists()) {
            None => Ok(()),
            Some(found) => {
                let replaced = |name: &str| self.replaced.iter().any(|path| split(path) == (guest, name));
                let failed = |source| ContainerFilesError::Io { file: guest.to_owned(), source };
                fill(&found.path(), dir, share, &replaced, &mut BTreeMap::new()).map_err(failed)
            }
        }
    }
}

/// How a file comes into another directory: [`link`] where no guest can write to it, else [`copy`].
type Share = fn(&Path, &Path) -> io::Result<()>;

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut to) = (fs::File::open(from)?, fs::File::create_new(to)?);
    io::copy(&mut from, &mut to)?;
    // Web servers derive ETags from the time, which must not change at each restart.
    to.set_modified(from.metadata()?.modified()?)
}

/// Makes a new file. A guest may have put something in its place, a link that leads out of its directory: nothing is written
/// there.
fn create(content: &mut impl Read, file: &Path) -> io::Result<()> {
    io::copy(content, &mut fs::File::create_new(file)?).map(drop)
}

/// What is there of an earlier call stays, and so does what a guest has put in its place.
fn unless_there(made: io::Result<()>) -> io::Result<()> {
    made.or_else(|error| if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
}

fn link(from: &Path, to: &Path) -> io::Result<()> {
    // It may be on another file system, or have as many names as a file can.
    fs::hard_link(from, to).or_else(|_| copy(from, to))
}

/// Hard links stay links, because an image's limit counts their file once. `made` has the new path of each such inode.
fn fill(
    from: &Path,
    to: &Path,
    share: Share,
    leave: &dyn Fn(&str) -> bool,
    made: &mut BTreeMap<u64, PathBuf>,
) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, name) = (entry.file_type()?, entry.file_name());
        if name.to_str().is_some_and(leave) {
            continue;
        }
        let (from, to) = (entry.path(), to.join(name));
        if kind.is_dir() {
            fill(&from, &to, share, &|_| false, made)?;
        } else if kind.is_symlink() {
            symlink(fs::read_link(from)?, to)?;
        } else {
            let meta = entry.metadata()?;
            match made.get(&meta.ino()) {
                Some(first) => fs::hard_link(first, &to)?,
                None => share(&from, &to)?,
            }
            if meta.nlink() > 1 {
                made.entry(meta.ino()).or_insert(to);
            }
        }
    }
    Ok(())
}

/// A directory with these files, and with those of the image below them. If it or one of them is writable, read-only
/// files are copies, and all are on the disk, so that what a guest adds counts as its storage.
fn group(
    private: &AttemptDir,
    parent: &str,
    files: &[(&str, &Mount)],
    below: Option<&Below<'_>>,
) -> Result<Mount, ContainerFilesError> {
    let is_writable = below.and_then(|it| ImageDir::innermost(it.image, parent)).is_some_and(|dir| dir.is_writable);
    let read_only = parent != TMP && !is_writable && files.iter().all(|(_, file)| file.read_only);
    let volumes = files.iter().filter(|_| read_only).map(|(_, file)| &*file.host);
    let dir = private.beside(volumes).join(encode(parent));
    if let Some(below) = below {
        below.fill(parent, &dir, if read_only { link } else { copy })?;
    }
    for (name, file) in files {
        let failed = |source| ContainerFilesError::Io { file: file.guest.clone(), source };
        let found = Found::open(&file.host, &file.below).map_err(failed)?;
        fs::create_dir_all(&dir).map_err(failed)?;
        let at = dir.join(name);
        let made = match file.read_only {
            true if read_only => found.link(&at).or_else(|_| copy(&found.path(), &at)),
            true => copy(&found.path(), &at),
            false => found.link(&at),
        };
        unless_there(made).map_err(|error| match error.kind() {
            io::ErrorKind::CrossesDevices if !file.read_only => {
                ContainerFilesError::OtherFileSystem(file.guest.clone())
            }
            _ => failed(error),
        })?;
    }
    Ok(Mount {
        host: dir,
        below: PathBuf::new(),
        guest: parent.to_owned(),
        read_only,
        volume: None,
        is_persistent: false,
    })
}

/// `/etc/app/x.conf` → `/etc/app`, `x.conf`.
fn split(path: &str) -> (&str, &str) {
    let path = path.trim_end_matches('/');
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some((parent, name)) => (parent, name),
        None => ("/", path),
    }
}

fn same(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// What of `path` follows the directory `dir`, if it lies in it.
fn inside<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    path.strip_prefix(dir.trim_end_matches('/'))?.strip_prefix('/').filter(|rest| !rest.is_empty())
}

/// A path as the name of one directory. A pod may name `..` and whatever else lies there: none of it begins like this.
pub(crate) fn encode(path: &str) -> String {
    format!("={}", path.replace('%', "%25").replace('/', "%2F"))
}

#[cfg(test)]
mod tests;
