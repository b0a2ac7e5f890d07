//! Lists a directory with its mount points and the files of the image.

use std::collections::BTreeSet;
use std::io;

use rustix::fs::{AtFlags, Dir, DirEntry, FileType, OFlags, statat};
use rustix::io::Errno;

use crate::lookup::Probe;
use crate::path::next_name;
use crate::place::{Node, Pinned, Place};
use crate::tree::Tree;

/// A name and its type, or why it cannot be read.
pub type Entry = Result<(String, FileType), Errno>;

/// The entries that have been found. Of two with one name, the first counts.
#[derive(Default)]
struct Listing {
    entries: Vec<Entry>,
    /// The names from earlier sources.
    taken: BTreeSet<String>,
    /// The entries whose names are in `taken`.
    sealed: usize,
}

impl Tree {
    /// Returns all entries but `.` and `..`. Fails with `ENOMEM` at the container's memory limit.
    pub fn list(&self, place: &Place) -> io::Result<Vec<Entry>> {
        match place.kind() {
            Some(FileType::Directory) => {}
            Some(_) => return Err(Errno::NOTDIR.into()),
            None => return Err(Errno::NOENT.into()),
        }
        let dir = &place.path;
        let toward_mounts = || self.listed_roots().filter_map(|root| Some((next_name(&root.guest, dir)?, root)));
        let mut listing = Listing::default();
        for (name, root) in toward_mounts().filter(|(name, root)| root.guest.len() == dir.len() + 1 + name.len()) {
            listing.add(name, if root.is_file() { FileType::RegularFile } else { FileType::Directory });
        }
        // A file that is copied meanwhile is then in the directory or not yet hidden.
        let changing = self.lock_layer(&mut [&mut place.clone()])?;
        let own = if changing.is_some() { self.node_at(&place.within, dir)? } else { place.node.clone() };
        if let Node::Direct(pinned) = &own {
            listing.read(pinned, |_| true)?;
        }
        for layer in self.layers_at(dir).filter(|_| self.is_layered(&place.within)) {
            if let Probe::Found(pinned) = self.probe_image(layer, dir)?
                && pinned.meta.is_dir()
            {
                listing.read(&pinned, |name| self.layers_at(&format!("{dir}/{name}")).any(|it| it == layer))?;
            }
        }
        for name in toward_mounts().map(|(name, _)| name).chain(self.expected_in(dir)) {
            listing.add(name, FileType::Directory);
        }
        Ok(listing.entries)
    }
}

impl Listing {
    fn seal(&mut self) {
        self.taken.extend(self.entries[self.sealed..].iter().flatten().map(|(name, _)| name.clone()));
        self.sealed = self.entries.len();
    }

    fn add(&mut self, name: &str, kind: FileType) {
        self.seal();
        if !self.taken.contains(name) {
            self.entries.push(Ok((name.to_owned(), kind)));
        }
    }

    fn read(&mut self, dir: &Pinned, is_visible: impl Fn(&str) -> bool) -> io::Result<()> {
        self.seal();
        for entry in Dir::new(dir.reopen(OFlags::RDONLY | OFlags::DIRECTORY)?)? {
            if dhow_heap::is_over_limit() {
                return Err(Errno::NOMEM.into());
            }
            match entry.and_then(|entry| describe(dir, &entry)).transpose() {
                Some(Ok((name, _))) if self.taken.contains(&name) || !is_visible(&name) => {}
                entry => self.entries.extend(entry),
            }
        }
        Ok(())
    }
}

fn describe(dir: &Pinned, entry: &DirEntry) -> Result<Option<(String, FileType)>, Errno> {
    let name = entry.file_name().to_str().map_err(|_| Errno::ILSEQ)?;
    if [".", ".."].contains(&name) {
        return Ok(None);
    }
    // Not every file system tells the type along with the name.
    let kind = match entry.file_type() {
        FileType::Unknown => match statat(&dir.file, name, AtFlags::SYMLINK_NOFOLLOW) {
            // It was removed meanwhile.
            Err(Errno::NOENT) => return Ok(None),
            stat => FileType::from_raw_mode(stat?.st_mode),
        },
        known => known,
    };
    Ok(Some((name.to_owned(), kind)))
}
