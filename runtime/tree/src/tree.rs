//! The table of a container's mounts.

use std::fs::File;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_files::Found;
use dhow_runtime_contract::{ImageDir, Mount, Scratch};
use dhow_volume::Volume;

use crate::layer::Layer;
use crate::path::{self, is_within, next_name, normalize};
use crate::place::{Node, Place};

/// The directories of a writable root whose image has no files. Programs of other systems count on them.
const USUAL_DIRS: [&str; 6] = ["/home", "/opt", "/root", "/usr/share", "/var/lib", "/var/log"];

/// Returns a read-only directory of the node, or `None` while the node has not made it.
pub type Provider = Box<dyn Fn() -> Option<PathBuf> + Send + Sync>;

/// The parts of a [`Tree`].
#[derive(Default)]
pub struct Setup {
    /// From [`Root::mount`].
    pub mounts: Vec<Root>,
    pub scratch: Vec<Scratch>,
    /// A path in the container, and the directory that is seen there.
    pub provided: Option<(String, Provider)>,
    /// The layers of the image, which show through the scratch directories.
    pub image: Vec<ImageDir>,
    /// It exists even if nothing provides it.
    pub working_dir: Option<String>,
    /// The same for all trees of one container.
    pub layer: Arc<Layer>,
}

/// The files of one program.
pub struct Tree {
    /// The mounts in their given order, and then the others. The last is an empty root.
    pub(crate) roots: Vec<Root>,
    /// The innermost comes first.
    pub(crate) image: Vec<ImageDir>,
    /// Directories that exist until the program removes them.
    expected: Vec<String>,
    pub(crate) layer: Arc<Layer>,
    /// Tells the programs of an application apart in their [`Layer`].
    pub(crate) program: u64,
    /// Whether a volume is mounted at `/`. The tree is then like a directory that Wasmtime preopens.
    pub(crate) is_one_volume: bool,
}

/// One mount of a [`Tree`].
pub struct Root {
    /// A canonical path.
    pub guest: String,
    pub read_only: bool,
    pub claim: Option<Arc<Volume>>,
    pub(crate) source: Source,
}

pub(crate) enum Source {
    Directory(Arc<File>, Mount),
    File(Arc<File>, Mount),
    /// A directory of the container's own, over the image's files at the same path.
    Own(Scratch),
    Provided(Provider),
    Empty,
}

/// The location of a file on the node, for code that opens it and its siblings by itself.
#[derive(Debug)]
pub struct HostPath {
    /// A directory that no guest can replace.
    pub root: PathBuf,
    /// What is mounted of it. See [`Mount::below`].
    pub below: PathBuf,
    /// The path from there, on which no link may lead out. It is empty for the mount of a single file.
    pub rest: PathBuf,
    pub read_only: bool,
}

impl Root {
    /// Opens a mounted directory or regular file. It stays the same one, whatever takes its name later.
    pub fn mount(mount: Mount, claim: Option<Arc<Volume>>) -> io::Result<Self> {
        let found = Found::open(&mount.host, &mount.below)?;
        let file = Arc::new(File::from(found.as_fd().try_clone_to_owned()?));
        let guest = normalize(&mount.guest);
        let read_only = mount.read_only;
        let source = match file.metadata()?.file_type() {
            kind if kind.is_dir() => Source::Directory(file, mount),
            kind if kind.is_file() && !guest.is_empty() => Source::File(file, mount),
            _ => return Err(io::ErrorKind::NotADirectory.into()),
        };
        Ok(Self { guest, read_only, claim, source })
    }

    /// Returns what was mounted and its descriptor, unless this is a directory of the container's own or of the node.
    pub fn mounted(&self) -> Option<(&Mount, &File)> {
        match &self.source {
            Source::Directory(file, mount) | Source::File(file, mount) => Some((mount, file)),
            Source::Own(_) | Source::Provided(_) | Source::Empty => None,
        }
    }

    /// Whether it is the mount of a single file.
    pub fn is_file(&self) -> bool {
        matches!(self.source, Source::File(..))
    }

    /// Whether it is the directory of [`Setup::provided`].
    pub fn is_provided(&self) -> bool {
        matches!(self.source, Source::Provided(_))
    }

    /// Whether the node itself puts a file at this canonical path, such as `/etc/hosts`.
    pub fn provides(&self, file: &str) -> bool {
        let Source::Own(scratch) = &self.source else { return false };
        path::parent(file) == self.guest && scratch.files.iter().any(|(name, _)| name == path::name(file))
    }

    pub(crate) fn volume(&self) -> Arc<Volume> {
        self.claim.clone().unwrap_or_else(Volume::unmanaged)
    }

    fn unclaimed(guest: &str, read_only: bool, source: Source) -> Self {
        Self { guest: normalize(guest), read_only, claim: None, source }
    }
}

impl Tree {
    /// Touches no file: the container's own directories are made when they are first needed.
    pub fn new(setup: Setup) -> Self {
        let Setup { mounts: mut roots, scratch, provided, mut image, working_dir, layer } = setup;
        let is_one_volume = roots.iter().any(|root| root.guest.is_empty());
        let own_root = scratch.iter().find(|dir| dir.guest == "/");
        let program = hash(own_root.map(|dir| &dir.host));
        let mut expected: Vec<String> = working_dir.iter().map(|dir| normalize(dir)).collect();
        if image.is_empty() && own_root.is_some_and(|dir| !dir.read_only) {
            expected.extend(USUAL_DIRS.map(str::to_owned));
        }
        for dir in scratch {
            roots.push(Root::unclaimed(&dir.guest.clone(), dir.read_only, Source::Own(dir)));
        }
        roots.extend(provided.map(|(guest, provider)| Root::unclaimed(&guest, true, Source::Provided(provider))));
        roots.push(Root::unclaimed("/", true, Source::Empty));
        image.iter_mut().for_each(|dir| dir.guest = normalize(&dir.guest));
        image.sort_unstable_by_key(|dir| std::cmp::Reverse(dir.guest.len()));
        Self { roots, image, expected, layer, program, is_one_volume }
    }

    /// Returns all mounts. Those of [`Setup::mounts`] come first, in their order.
    pub fn roots(&self) -> &[Root] {
        &self.roots
    }

    /// Returns the mount that holds a place.
    pub fn root_of(&self, place: &Place) -> &Root {
        &self.roots[place.within.root]
    }

    /// Returns the canonical paths of the directories that a program may look for by name. The root comes first.
    pub fn named_directories(&self) -> Vec<&str> {
        let roots =
            self.listed_roots().map(|root| if root.is_file() { path::parent(&root.guest) } else { &root.guest });
        let mut named: Vec<&str> = Vec::new();
        for dir in roots.chain(self.image.iter().map(|dir| dir.guest.as_str())) {
            if !named.contains(&dir) {
                named.insert(if dir.is_empty() { 0 } else { named.len() }, dir);
            }
        }
        named
    }

    /// Whether any file directly in a directory may be written. Links are not followed.
    pub fn has_writable_files(&self, dir: &str) -> bool {
        let is_writable_file = |root: &Root| root.is_file() && !root.read_only && path::parent(&root.guest) == dir;
        !self.roots[self.innermost(dir)].read_only || self.roots.iter().any(is_writable_file)
    }

    /// Returns where a file is or would be on the node. `None` if no directory of the node can hold it.
    pub fn host_path(&self, place: &Place) -> io::Result<Option<HostPath>> {
        let root = self.root_of(place);
        let at = |host: &Path, below: &Path, dir: &str| HostPath {
            root: host.to_owned(),
            below: below.to_owned(),
            rest: place.path[dir.len()..].trim_start_matches('/').into(),
            read_only: root.read_only || place.is_in_image(),
        };
        Ok(match (&place.node, &root.source) {
            (Node::Image { layer, .. }, _) => Some(at(&self.image[*layer].root, Path::new(""), "")),
            (_, Source::Directory(_, mount) | Source::File(_, mount)) => {
                Some(at(&mount.host, &mount.below, &root.guest))
            }
            (_, Source::Own(scratch)) => {
                std::fs::create_dir_all(&scratch.host)?;
                Some(at(&scratch.host, Path::new(""), &root.guest))
            }
            (_, Source::Provided(_) | Source::Empty) => None,
        })
    }

    /// Returns the index of the mount that holds a canonical path. Of two at one path, the first counts.
    pub(crate) fn innermost(&self, path: &str) -> usize {
        let holders = self.roots.iter().enumerate().rev().filter(|(_, root)| is_within(path, &root.guest));
        holders
            .max_by_key(|(_, root)| root.guest.len())
            .map(|(index, _)| index)
            .expect("the last root holds every path")
    }

    /// Returns the mounts that directories list. A volume at `/` shows only what the Pod names.
    pub(crate) fn listed_roots(&self) -> impl Iterator<Item = &Root> {
        self.roots.iter().filter(|root| match root.source {
            Source::Empty => false,
            Source::Provided(_) => !self.is_one_volume,
            Source::Directory(..) | Source::File(..) | Source::Own(_) => true,
        })
    }

    /// Whether something is mounted below a directory.
    pub(crate) fn has_mount_below(&self, dir: &str) -> bool {
        self.listed_roots().any(|root| next_name(&root.guest, dir).is_some())
    }

    /// Returns the names in a directory that lead to an expected one.
    pub(crate) fn expected_in<'a>(&'a self, dir: &'a str) -> impl Iterator<Item = &'a str> {
        let names = self.expected.iter().filter_map(move |expected| next_name(expected, dir));
        names.filter(move |name| !self.is_hidden(&format!("{dir}/{name}")))
    }

    pub(crate) fn is_expected(&self, dir: &str) -> bool {
        self.expected.iter().any(|expected| is_within(expected, dir)) && !self.is_hidden(dir)
    }

    /// Whether a directory exists even if its mount lacks it.
    pub(crate) fn is_implied(&self, dir: &str) -> bool {
        self.has_mount_below(dir) || self.is_expected(dir)
    }
}

pub(crate) fn hash(value: impl std::hash::Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
