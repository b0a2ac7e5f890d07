//! Lists the parts of a container's file tree: its mounts, its own directories with the standard files of every
//! container, and the layers of its image. The runtime joins them, and makes the directories when they are needed.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use dhow_agent::files::MESSAGE_BYTES_MAX;
use dhow_files::Found;
use dhow_image::{Image, Store};
use dhow_runtime_contract::{ImageDir, Mount, Scratch};
use dhow_tree::{HostPath, Root, Tree};

use crate::volumes::VolumeDir;

/// Where every container can write, whatever it mounts.
pub(crate) const TMP: &str = "/tmp";

/// What a container sees.
#[derive(Clone, Debug, Default)]
pub(crate) struct ContainerFiles {
    pub(crate) mounts: Vec<Mount>,
    pub(crate) scratch: Vec<Scratch>,
    pub(crate) image: Vec<ImageDir>,
}

/// Lists the directories of an image.
pub(crate) fn image_dirs(store: &Store, image: &Image) -> Vec<ImageDir> {
    let merged = image.files.iter().map(|files| (store.files(files), "/"));
    let mounted = image.layers.iter().map(|layer| (store.layer(layer), layer.directory.as_str()));
    merged.chain(mounted).map(|(root, guest)| ImageDir { root, guest: guest.to_owned() }).collect()
}

impl ContainerFiles {
    /// `private` is the container's directory on the node, and `own` has the paths and contents of its standard files.
    /// Touches no file.
    pub(crate) fn new(private: &Path, mounts: Vec<Mount>, own: Vec<(String, String)>, image: Vec<ImageDir>) -> Self {
        let mut view = Self { mounts, scratch: Vec::new(), image };
        for (path, content) in own {
            let (parent, name) = split(&path);
            if !view.is_mounted(&path) {
                view.own_dir(private, parent).files.push((name.to_owned(), content));
            }
        }
        for dir in [TMP, "/dev", "/"] {
            if !view.is_mounted(dir) {
                view.own_dir(private, dir);
            }
        }
        view
    }

    fn own_dir(&mut self, private: &Path, guest: &str) -> &mut Scratch {
        let known = self.scratch.iter().position(|dir| dir.guest == guest);
        let at = known.unwrap_or_else(|| {
            let host = private.join(encode(guest));
            self.scratch.push(Scratch { host, guest: guest.to_owned(), files: Vec::new(), read_only: false });
            self.scratch.len() - 1
        });
        &mut self.scratch[at]
    }

    /// Leaves the container nothing to write to but what it mounts, and the directory of the file `message`.
    pub(crate) fn protect(&mut self, message: &str) {
        let kept = (!self.is_mounted(message)).then(|| split(message).0);
        self.scratch.iter_mut().for_each(|scratch| scratch.read_only = Some(scratch.guest.as_str()) != kept);
    }

    /// Whether something is mounted at this path, or above.
    pub(crate) fn is_mounted(&self, path: &str) -> bool {
        self.mounts.iter().any(|mount| below(path, &mount.guest).is_some())
    }

    /// Whether the container can have a file at a path.
    pub(crate) fn may_have(&self, path: &str) -> bool {
        let may_have_files = |dir: &&Scratch| dir.guest != "/" || !dir.read_only || !self.image.is_empty();
        self.is_mounted(path) || self.scratch.iter().filter(may_have_files).any(|dir| below(path, &dir.guest).is_some())
    }

    /// Returns the innermost directory of the image that has a path.
    pub(crate) fn image_dir(&self, path: &str) -> Option<&ImageDir> {
        self.image.iter().filter(|dir| below(path, &dir.guest).is_some()).max_by_key(|dir| dir.guest.len())
    }

    /// Returns where the guest's writes to a path go. Unlike [`Self::open`], it follows no link into another mount.
    pub(crate) fn locate(&self, path: &str) -> Option<WritableFile> {
        let mounts = self.mounts.iter().map(|mount| (&mount.guest, &mount.host, mount.below.as_path()));
        let own = self.scratch.iter().map(|scratch| (&scratch.guest, &scratch.host, Path::new("")));
        let found =
            mounts.chain(own).filter_map(|(guest, host, sub)| Some((guest.len(), host, sub, below(path, guest)?)));
        let (_, host, sub, rest) = found.max_by_key(|(length, ..)| *length)?;
        Some(WritableFile { root: VolumeDir { root: host.clone(), below: sub.to_owned() }, rest: PathBuf::from(rest) })
    }

    /// Finds the regular file that the guest sees at a path, or that it has removed from its image there. Blocks.
    pub(crate) fn open(&self, path: &str) -> io::Result<Found> {
        let mounts = self.mounts.iter().map(|mount| Root::mount(mount.clone(), None)).collect::<io::Result<_>>()?;
        let scratch = self.scratch.iter().map(|dir| Scratch { files: Vec::new(), ..dir.clone() }).collect();
        let tree = Tree::new(dhow_tree::Setup { mounts, scratch, image: self.image.clone(), ..Default::default() });
        let HostPath { root, below, rest, .. } = tree.host_path(&tree.find(path)?)?.ok_or(io::ErrorKind::NotFound)?;
        WritableFile { root: VolumeDir { root, below }, rest }.open()
    }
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

/// `/etc/app/x.conf` → `/etc/app`, `x.conf`.
fn split(path: &str) -> (&str, &str) {
    let path = path.trim_end_matches('/');
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some((parent, name)) => (parent, name),
        None => ("/", path),
    }
}

/// Returns what follows `dir` in a path, if that is `dir` or lies in it.
fn below<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(dir.trim_end_matches('/'))?;
    rest.strip_prefix('/').or(rest.is_empty().then_some(rest))
}

/// A path as the name of one directory. A pod may name `..` and whatever else lies there: none of it begins like this.
pub(crate) fn encode(path: &str) -> String {
    format!("={}", path.replace('%', "%25").replace('/', "%2F"))
}

#[cfg(test)]
mod tests;
