//! Creates, removes and renames names, with Linux's errors in Linux's order. Places are resolved by `Last::Name`.

use std::fs::File;
use std::io;
use std::sync::Arc;

use dhow_volume::{Crossing, Times, Volume};
use rustix::fs::{AtFlags, OFlags};
use rustix::io::Errno;

use crate::path::{self, is_within};
use crate::place::{Ending, Node, Place};
use crate::tree::Tree;

impl Tree {
    pub fn create_dir(&self, place: &Place) -> io::Result<()> {
        if place.kind().is_some() {
            return Err(Errno::EXIST.into());
        }
        self.root_of(place).volume().create_dir(self.writable_parent(place)?, place.name())
    }

    pub fn symlink(&self, target: &str, place: &Place) -> io::Result<()> {
        if target.is_empty() {
            return Err(Errno::NOENT.into());
        }
        require_new_file(place)?;
        self.root_of(place).volume().symlink(target, self.writable_parent(place)?, place.name())
    }

    pub fn remove_file(&self, place: &mut Place) -> io::Result<()> {
        let _changing = self.lock_layer(&mut [place])?;
        if is_dots(place) {
            return Err(Errno::ISDIR.into());
        } else if !self.is_mount_point(place) {
            self.require_writable(place)?;
        }
        let refusal = match place.kind() {
            None => Errno::NOENT,
            Some(_) if place.is_dir() => Errno::ISDIR,
            Some(_) if place.ending == Ending::Slash => Errno::NOTDIR,
            Some(_) if self.is_mount_point(place) => Errno::BUSY,
            Some(_) => return self.remove(place, |dir| self.root_of(place).volume().remove_file(dir, place.name())),
        };
        Err(refusal.into())
    }

    pub fn remove_dir(&self, place: &mut Place) -> io::Result<()> {
        let _changing = self.lock_layer(&mut [place])?;
        match place.ending {
            Ending::Dot => return Err(Errno::INVAL.into()),
            Ending::DotDot => return Err(Errno::NOTEMPTY.into()),
            _ if self.is_mount_point(place) => {}
            _ => self.require_writable(place)?,
        }
        let refusal = match place.kind() {
            None => Errno::NOENT,
            Some(_) if !place.is_dir() => Errno::NOTDIR,
            Some(_) if self.is_mount_point(place) => Errno::BUSY,
            Some(_) if self.has_unseen_entries(place)? => Errno::NOTEMPTY,
            Some(_) => return self.remove(place, |dir| self.root_of(place).volume().remove_dir(dir, place.name())),
        };
        Err(refusal.into())
    }

    /// Gives a file a second name. `from` is resolved by `Last::NoFollow`.
    pub fn link(&self, from: &mut Place, to: &Place) -> io::Result<()> {
        from.kind().ok_or(Errno::NOENT)?;
        require_new_file(to)?;
        self.require_writable(to)?;
        if self.root_of(from).read_only || self.root_of(from).is_file() {
            return Err(Errno::XDEV.into());
        } else if from.is_dir() {
            return Err(Errno::PERM.into());
        }
        self.copy_up(from)?;
        let volumes = [from, to].map(|place| self.root_of(place).volume());
        let crossings = cross(&volumes)?;
        volumes[0].link(self.writable_parent(from)?, from.name(), self.writable_parent(to)?, to.name())?;
        crossings.into_iter().flatten().for_each(Crossing::expose);
        Ok(())
    }

    /// Unlike on Linux, this also works between two mounts of one file system, as it has in every release.
    pub fn rename(&self, from: &mut Place, to: &mut Place) -> io::Result<()> {
        let _changing = self.lock_layer(&mut [from, to])?;
        self.check_rename(from, to)?;
        if from.path == to.path {
            return Ok(());
        }
        let hides = [self.needs_hiding(from)?, self.needs_hiding(to)?];
        if hides[0] {
            self.copy_up_all(from)?;
        }
        let volumes = [&*from, &*to].map(|place| self.root_of(place).volume());
        let crossings = cross(&volumes)?;
        let to_dir = self.writable_parent(to)?;
        volumes[0].rename(self.writable_parent(from)?, from.name(), &to_dir, to.name())?;
        [&*from, &*to].into_iter().zip(hides).filter(|(_, hides)| *hides).for_each(|(place, _)| self.hide(&place.path));
        // The search for descriptors that have crossed must not find these.
        from.node = Node::Missing;
        to.node = Node::Missing;
        if let Some(sides) = crossings {
            Crossing::renamed(sides, to_dir, to.name());
        }
        Ok(())
    }

    /// Finds the faults of a rename that the kernel cannot see, and those that Linux reports before them.
    fn check_rename(&self, from: &Place, to: &Place) -> io::Result<()> {
        self.require_parent(from)?;
        self.require_parent(to)?;
        let is_read_only = [from, to].iter().any(|place| self.root_of(place).read_only && !self.is_mount_point(place));
        let refusal = if is_dots(from) || is_dots(to) {
            Errno::BUSY
        } else if is_read_only {
            if from.within.root == to.within.root { Errno::ROFS } else { Errno::XDEV }
        } else if from.kind().is_none() {
            Errno::NOENT
        } else if !from.is_dir() && [from, to].iter().any(|place| place.ending == Ending::Slash) {
            Errno::NOTDIR
        } else if from.path == to.path {
            return Ok(());
        } else if is_within(&to.path, &from.path) {
            Errno::INVAL
        } else if is_within(&from.path, &to.path) {
            Errno::NOTEMPTY
        } else if to.kind().is_some() && from.is_dir() != to.is_dir() {
            if from.is_dir() { Errno::NOTDIR } else { Errno::ISDIR }
        } else if self.is_mount_point(from) || self.is_mount_point(to) || self.has_mount_below(&from.path) {
            Errno::BUSY
        } else if to.is_dir() && self.has_unseen_entries(to)? {
            Errno::NOTEMPTY
        } else {
            return Ok(());
        };
        Err(refusal.into())
    }

    pub fn set_times(&self, place: &mut Place, times: Times) -> io::Result<()> {
        place.kind().ok_or(Errno::NOENT)?;
        self.require_writable(place)?;
        self.copy_up(place)?;
        let volume = self.root_of(place).volume();
        if place.path.len() == place.within.len {
            return volume.set_times(place.reopen(OFlags::RDONLY)?, times);
        }
        volume.set_times_at(self.writable_parent(place)?, place.name(), AtFlags::SYMLINK_NOFOLLOW, times)
    }

    /// Opens the directory of the node in which the name of a place can be changed.
    pub fn writable_parent(&self, place: &Place) -> io::Result<Arc<File>> {
        if place.path.len() == place.within.len {
            return Err(Errno::BUSY.into());
        } else if self.root_of(place).read_only {
            self.require_writable(place)?;
        }
        self.own_dir(&place.within, path::parent(&place.path))
    }

    pub(crate) fn require_parent(&self, place: &Place) -> io::Result<()> {
        if place.kind().is_some() { Ok(()) } else { self.require_dir(&place.within, path::parent(&place.path)) }
    }

    fn require_writable(&self, place: &Place) -> io::Result<()> {
        self.require_parent(place)?;
        if self.root_of(place).read_only { Err(Errno::ROFS.into()) } else { Ok(()) }
    }

    fn is_mount_point(&self, place: &Place) -> bool {
        place.path == self.root_of(place).guest
    }

    /// Whether a directory is not empty, although the kernel may find it so.
    fn has_unseen_entries(&self, dir: &Place) -> io::Result<bool> {
        Ok((self.is_merged(dir)? || self.is_implied(&dir.path)) && !self.list(dir)?.is_empty())
    }
}

fn is_dots(place: &Place) -> bool {
    matches!(place.ending, Ending::Dot | Ending::DotDot)
}

fn require_new_file(place: &Place) -> io::Result<()> {
    match (place.kind(), place.ending) {
        (Some(_), _) => Err(Errno::EXIST.into()),
        (None, Ending::Slash) => Err(Errno::NOENT.into()),
        (None, _) => Ok(()),
    }
}

/// Returns the guards for a change between two claims, or none within one. No record can describe such a [`Crossing`], so
/// it fails with `EXDEV` unless both allow it.
fn cross([from, to]: &[Arc<Volume>; 2]) -> io::Result<Option<[Crossing<'_>; 2]>> {
    if Arc::ptr_eq(from, to) {
        return Ok(None);
    }
    to.check()?;
    Ok(Some([from.cross().ok_or(Errno::XDEV)?, to.cross().ok_or(Errno::XDEV)?]))
}
