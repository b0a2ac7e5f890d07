//! The result of resolving a path.

use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use rustix::fs::{self as sys, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::path;
use crate::tree::hash;

/// A name in the tree, which need not exist.
#[derive(Clone, Debug)]
pub struct Place {
    /// Canonical, and without links.
    pub(crate) path: String,
    pub(crate) within: Within,
    pub(crate) node: Node,
    pub(crate) ending: Ending,
}

/// The directory from which the kernel is asked for a path.
#[derive(Clone, Debug)]
pub(crate) struct Within {
    /// The index of the mount.
    pub(crate) root: usize,
    /// A directory that the guest has open, which may have been renamed since. `None` for the mount's own.
    pub(crate) anchor: Option<Arc<File>>,
    /// The length of that directory's path.
    pub(crate) len: usize,
}

/// The content of a place.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// Its parent may be missing too.
    Missing,
    /// A directory that no disk has yet, such as the parent of a mount.
    Implied,
    /// A file, directory or link in the mount itself.
    Direct(Pinned),
    /// One in a layer of the image, by its index.
    Image { layer: usize, pinned: Pinned },
}

/// An `O_PATH` descriptor, which keeps naming one file.
#[derive(Clone, Debug)]
pub(crate) struct Pinned {
    pub(crate) file: Arc<File>,
    pub(crate) meta: Metadata,
}

/// The last part of the path that led to a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Name,
    Slash,
    Dot,
    DotDot,
}

/// The result of `stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub kind: FileType,
    /// The permission bits.
    pub mode: u32,
    pub links: u64,
    pub size: u64,
    /// Seconds and nanoseconds since 1970.
    pub accessed: (i64, u32),
    pub modified: (i64, u32),
    pub changed: (i64, u32),
    /// Differs between any two files of a tree.
    pub id: u64,
}

impl Status {
    pub(crate) const IMPLIED: Self = Self {
        kind: FileType::Directory,
        mode: 0o755,
        links: 2,
        size: 0,
        accessed: (0, 0),
        modified: (0, 0),
        changed: (0, 0),
        id: 0,
    };
}

impl From<&Metadata> for Status {
    fn from(meta: &Metadata) -> Self {
        let time = |seconds, nanoseconds: i64| (seconds, u32::try_from(nanoseconds).unwrap_or(0));
        Self {
            kind: FileType::from_raw_mode(meta.mode()),
            mode: meta.mode() & 0o7777,
            links: meta.nlink(),
            size: meta.len(),
            accessed: time(meta.atime(), meta.atime_nsec()),
            modified: time(meta.mtime(), meta.mtime_nsec()),
            changed: time(meta.ctime(), meta.ctime_nsec()),
            id: hash((meta.dev(), meta.ino())),
        }
    }
}

impl Place {
    /// Returns the canonical path. That of the root is empty.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the index of its mount in [`Tree::roots`](crate::Tree::roots).
    pub fn root(&self) -> usize {
        self.within.root
    }

    /// Returns the last name of the path.
    pub fn name(&self) -> &str {
        path::name(&self.path)
    }

    /// Returns `None` if nothing is there.
    pub fn kind(&self) -> Option<FileType> {
        self.node.kind()
    }

    /// Returns what the node's file system said of it when the path was resolved.
    pub fn metadata(&self) -> Option<&Metadata> {
        self.node.pinned().map(|pinned| &pinned.meta)
    }

    /// Whether it is a file, link or directory of the image of which the container has no copy.
    pub fn is_in_image(&self) -> bool {
        matches!(self.node, Node::Image { .. })
    }

    /// Returns the target of a link.
    pub fn read_link(&self) -> io::Result<String> {
        match self.kind().ok_or(Errno::NOENT)? {
            FileType::Symlink => self.node.pinned().ok_or(Errno::INVAL)?.target(),
            _ => Err(Errno::INVAL.into()),
        }
    }

    /// Opens the file or directory that was found, whatever has taken its name since.
    pub fn reopen(&self, flags: OFlags) -> io::Result<File> {
        self.node.pinned().ok_or(Errno::NOENT)?.reopen(flags)
    }

    pub(crate) fn is_dir(&self) -> bool {
        self.kind() == Some(FileType::Directory)
    }
}

impl Within {
    /// Returns a path relative to this directory, which is empty for the directory itself.
    pub(crate) fn rest<'a>(&self, path: &'a str) -> &'a str {
        path[self.len..].trim_start_matches('/')
    }
}

impl Node {
    pub(crate) fn pinned(&self) -> Option<&Pinned> {
        match self {
            Self::Direct(pinned) | Self::Image { pinned, .. } => Some(pinned),
            Self::Missing | Self::Implied => None,
        }
    }

    pub(crate) fn kind(&self) -> Option<FileType> {
        match self {
            Self::Implied => Some(FileType::Directory),
            _ => self.pinned().map(|pinned| FileType::from_raw_mode(pinned.meta.mode())),
        }
    }
}

impl Pinned {
    pub(crate) fn new(file: Arc<File>) -> io::Result<Self> {
        Ok(Self { meta: file.metadata()?, file })
    }

    pub(crate) fn target(&self) -> io::Result<String> {
        let target = sys::readlinkat(&self.file, "", Vec::new())?;
        Ok(target.into_string().map_err(|_| Errno::ILSEQ)?)
    }

    pub(crate) fn reopen(&self, flags: OFlags) -> io::Result<File> {
        let path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
        Ok(sys::open(path, flags | OFlags::CLOEXEC | OFlags::NOCTTY, Mode::empty())?.into())
    }
}
