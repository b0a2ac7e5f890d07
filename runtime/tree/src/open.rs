//! Opens and creates files.

use std::fs::File;
use std::io;
use std::sync::Arc;

use rustix::fs::{FileType, OFlags};
use rustix::io::Errno;

use crate::layer::Content;
use crate::place::{Ending, Place};
use crate::resolve::{Base, Last};
use crate::tree::Tree;

/// The flags of `open`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Open {
    pub follow: bool,
    pub create: bool,
    pub exclusive: bool,
    pub truncate: bool,
    pub directory: bool,
    pub read: bool,
    pub write: bool,
}

/// The result of [`Tree::open`].
#[derive(Debug)]
pub enum Opened {
    File {
        file: File,
        is_readable: bool,
        is_writable: bool,
    },
    /// It has no descriptor if it is known by its path.
    Directory {
        file: Option<Arc<File>>,
        base: Base,
    },
}

impl Open {
    /// Tells whether opening can change the tree.
    pub fn changes(&self) -> bool {
        self.create || self.truncate
    }

    /// Returns how to resolve the path.
    pub fn last(&self) -> Last {
        match self.follow {
            _ if self.create && (self.exclusive || !self.follow) => Last::Name,
            _ if self.create => Last::Create,
            true => Last::Follow,
            false => Last::NoFollow,
        }
    }
}

impl Tree {
    /// Opens a place that was resolved by [`Open::last`]. As in Wasmtime, creating implies writing.
    pub fn open(&self, place: &mut Place, open: Open) -> io::Result<Opened> {
        let is_exclusive = open.create && open.exclusive;
        let refusal = match place.kind() {
            _ if open.directory && (open.changes() || open.exclusive) => Errno::INVAL,
            None if !open.create => Errno::NOENT,
            _ if open.create && place.ending == Ending::Slash => {
                return self.require_parent(place).and(Err(Errno::ISDIR.into()));
            }
            None => return self.create(place, open),
            Some(_) if is_exclusive => Errno::EXIST,
            Some(FileType::Directory) if open.write || open.changes() => Errno::ISDIR,
            Some(FileType::Directory) => return self.open_dir(place),
            Some(_) if open.directory => Errno::NOTDIR,
            Some(FileType::Symlink) => Errno::LOOP,
            Some(_) => return self.open_file(place, open),
        };
        Err(refusal.into())
    }

    fn create(&self, place: &Place, open: Open) -> io::Result<Opened> {
        let is_readable = open.read || !open.write;
        let mut flags = OFlags::CREATE | OFlags::NOFOLLOW | if is_readable { OFlags::RDWR } else { OFlags::WRONLY };
        flags.set(OFlags::EXCL, open.exclusive);
        flags.set(OFlags::TRUNC, open.truncate);
        let file = self.root_of(place).volume().open(self.writable_parent(place)?, place.name(), flags)?;
        Ok(Opened::File { file, is_readable, is_writable: true })
    }

    fn open_file(&self, place: &mut Place, open: Open) -> io::Result<Opened> {
        let root = self.root_of(place);
        let is_readable = open.read || !open.write;
        let is_writable = open.write || open.truncate || (open.create && !root.read_only);
        if !is_writable {
            return Ok(Opened::File { file: place.reopen(OFlags::RDONLY)?, is_readable, is_writable });
        } else if root.read_only {
            return Err(Errno::ROFS.into());
        }
        self.copy_up_with(place, if open.truncate { Content::Dropped } else { Content::Kept })?;
        let file = place.reopen(if is_readable { OFlags::RDWR } else { OFlags::WRONLY })?;
        if open.truncate && place.kind() == Some(FileType::RegularFile) {
            root.volume().set_len(&file, 0)?;
        }
        Ok(Opened::File { file, is_readable, is_writable })
    }

    fn open_dir(&self, place: &Place) -> io::Result<Opened> {
        if self.is_merged(place)? {
            return Ok(Opened::Directory { file: None, base: Base::by_path(place) });
        }
        let file = Arc::new(place.reopen(OFlags::RDONLY)?);
        Ok(Opened::Directory { base: Base::by_descriptor(place, file.clone()), file: Some(file) })
    }
}
