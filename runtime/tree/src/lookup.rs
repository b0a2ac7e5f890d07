//! Looks up a canonical path in one mount, without following links.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use dhow_files::if_found;
use rustix::fs::{self as sys, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::path::is_within;
use crate::place::{Node, Pinned, Place, Status, Within};
use crate::tree::{Source, Tree, hash};

const PIN: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The result of a lookup in one directory of the node.
pub(crate) enum Probe {
    Found(Pinned),
    Missing,
    /// A link or a file stands where the path needs a directory.
    Blocked,
}

/// Whether the caller knows that the parent of a path is a directory.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Parent {
    Known,
    Unknown,
}

impl Tree {
    /// Describes what is at a place.
    pub fn status(&self, place: &Place) -> io::Result<Status> {
        let status = match &place.node {
            Node::Missing => return Err(Errno::NOENT.into()),
            Node::Implied => Status::IMPLIED,
            Node::Direct(pinned) | Node::Image { pinned, .. } => Status::from(&pinned.meta),
        };
        // The first write into such a directory changes its inode, which programs would take for a replacement.
        Ok(if self.is_merged(place)? { Status { id: hash(&place.path), ..status } } else { status })
    }

    /// Whether a place is a directory that is known by its path, because no single directory of the node is all of it.
    pub(crate) fn is_merged(&self, place: &Place) -> io::Result<bool> {
        Ok(match place.node {
            _ if !place.is_dir() => false,
            Node::Direct(_) if !self.is_layered(&place.within) => false,
            Node::Direct(_) => place.path.len() == place.within.len || self.has_underlay(&place.path)?,
            Node::Missing | Node::Implied | Node::Image { .. } => true,
        })
    }

    /// Whether the image shows through.
    pub(crate) fn is_layered(&self, within: &Within) -> bool {
        within.anchor.is_none() && matches!(self.roots[within.root].source, Source::Own(_))
    }

    /// Whether something would be at a path of the container's own, if its directory on the node lacked the name.
    pub(crate) fn has_underlay(&self, path: &str) -> io::Result<bool> {
        for layer in self.layers_at(path) {
            if let Probe::Found(_) = self.probe_image(layer, path)? {
                return Ok(true);
            }
        }
        Ok(self.is_implied(path))
    }

    /// Returns `None` if the parent is unknown, and a link or a file may be on the way.
    pub(crate) fn look(&self, within: &Within, path: &str, parent: Parent) -> io::Result<Option<Node>> {
        // This comes first, because a copy gets its name before its original is hidden.
        let layers: Vec<usize> = if self.is_layered(within) { self.layers_at(path).collect() } else { Vec::new() };
        match self.probe_direct(within, path)? {
            Probe::Found(pinned) => return Ok(Some(Node::Direct(pinned))),
            Probe::Blocked if parent == Parent::Unknown => return Ok(None),
            Probe::Blocked | Probe::Missing => {}
        }
        let is_mount_point = path.len() == within.len;
        for layer in layers {
            match self.probe_image(layer, path)? {
                Probe::Found(pinned) if pinned.meta.is_dir() || !is_mount_point => {
                    return Ok(Some(Node::Image { layer, pinned }));
                }
                Probe::Blocked if parent == Parent::Unknown && !is_mount_point => return Ok(None),
                Probe::Found(_) | Probe::Blocked | Probe::Missing => {}
            }
        }
        Ok(Some(if is_mount_point || self.is_implied(path) { Node::Implied } else { Node::Missing }))
    }

    /// Looks up a path on which no link is expected.
    pub(crate) fn node_at(&self, within: &Within, path: &str) -> io::Result<Node> {
        Ok(self.look(within, path, Parent::Known)?.unwrap_or(Node::Missing))
    }

    /// Fails unless a path is a directory.
    pub(crate) fn require_dir(&self, within: &Within, path: &str) -> io::Result<()> {
        match self.node_at(within, path)?.kind() {
            Some(FileType::Directory) => Ok(()),
            Some(_) => Err(Errno::NOTDIR.into()),
            None => Err(Errno::NOENT.into()),
        }
    }

    /// Returns the layers of the image that may have a path.
    pub(crate) fn layers_at<'a>(&'a self, path: &'a str) -> impl Iterator<Item = usize> + 'a {
        let count = if self.image.is_empty() || self.is_hidden(path) { 0 } else { self.image.len() };
        (0..count).filter(move |layer| {
            let dir = &self.image[*layer].guest;
            is_within(path, dir) || is_within(dir, path)
        })
    }

    pub(crate) fn probe_image(&self, layer: usize, path: &str) -> io::Result<Probe> {
        probe(Arc::new(open_trusted(&self.image[layer].root)?), path.trim_start_matches('/'))
    }

    /// Looks only into the mount's own directory.
    pub(crate) fn probe_direct(&self, within: &Within, path: &str) -> io::Result<Probe> {
        let rest = within.rest(path);
        if self.roots[within.root].is_file() && !rest.is_empty() {
            return Err(Errno::NOTDIR.into());
        }
        self.top(within)?.map_or(Ok(Probe::Missing), |top| probe(top, rest))
    }

    /// Opens the directory that lookups start from. `None` if it has not been made.
    pub(crate) fn top(&self, within: &Within) -> io::Result<Option<Arc<File>>> {
        let root = &self.roots[within.root];
        if let Some(claim) = &root.claim {
            claim.check()?;
        }
        let open = |dir: &Path| Ok(if_found(open_trusted(dir))?.map(Arc::new));
        match (&within.anchor, &root.source) {
            (Some(file), _) | (None, Source::Directory(file, _) | Source::File(file, _)) => Ok(Some(file.clone())),
            (None, Source::Own(scratch)) => {
                self.layer.fill(scratch)?;
                open(&scratch.host)
            }
            (None, Source::Provided(provider)) => provider().map_or(Ok(None), |dir| open(&dir)),
            (None, Source::Empty) => Ok(None),
        }
    }
}

fn open_trusted(dir: &Path) -> io::Result<File> {
    Ok(sys::open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// `rest` has only plain names.
pub(crate) fn probe(dir: Arc<File>, rest: &str) -> io::Result<Probe> {
    if rest.is_empty() {
        return Pinned::new(dir).map(Probe::Found);
    }
    let pinned = match sys::openat2(&dir, rest, PIN, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS) {
        // Linux before 5.6, or a seccomp filter.
        Err(Errno::NOSYS | Errno::PERM) => pin_by_steps(&dir, rest),
        pinned => pinned,
    };
    match pinned {
        Ok(file) => Pinned::new(Arc::new(file.into())).map(Probe::Found),
        Err(Errno::NOENT) => Ok(Probe::Missing),
        Err(Errno::LOOP | Errno::NOTDIR) => Ok(Probe::Blocked),
        Err(error) => Err(error.into()),
    }
}

/// A pinned link is no directory, so the step after it fails with `ENOTDIR`.
pub(crate) fn pin_by_steps(dir: &File, rest: &str) -> Result<OwnedFd, Errno> {
    let mut at: Option<OwnedFd> = None;
    for name in rest.split('/') {
        at = Some(sys::openat(at.as_ref().map_or(dir.as_fd(), AsFd::as_fd), name, PIN, Mode::empty())?);
    }
    at.ok_or(Errno::NOENT)
}
