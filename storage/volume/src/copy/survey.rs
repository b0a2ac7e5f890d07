//! Lists the names in a plain directory while guests change them.
//!
//! A listing can be stale or ahead of the recorded changes. Each change is therefore replayed over the listings as a
//! plain assignment of a name, which makes them exact. A node that was moved out of the way of the walk shows up as a
//! name without a node, and is read in the next pass.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use rustix::fs::{self as sys, AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::tree::{Stored, Tree};
use super::{Limits, Result, check_limit};
use crate::health::is_disk_fault;
use crate::reading::open_beneath;
use crate::{Change, Entry, FileId, Kind, Record};

/// Maximum passes over a tree whose files keep being moved away. After that, the scan fails.
pub(super) const PASSES_MAX: usize = 1000;

/// A name that a [`Walk`] has reached.
pub(super) struct Step {
    index: usize,
    pub(super) dir: FileId,
    pub(super) name: OsString,
    pub(super) file: FileId,
}

/// One pass over a tree in memory, which opens the matching files on disk. It holds one directory open at any depth, and
/// follows no link.
pub(super) struct Walk<'a> {
    root: &'a File,
    /// The parent's index, the name and the file of each name that was reached. The first is the root, as `.`.
    names: Vec<(usize, OsString, FileId)>,
    pending: Vec<usize>,
    seen: BTreeSet<FileId>,
    /// A directory, by its index in `names`.
    open: Option<(usize, File)>,
    /// Directories that could not be opened in this pass, and those below them.
    lost: BTreeSet<usize>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(root: &'a File, file: FileId) -> Self {
        let names = vec![(0, ".".into(), file)];
        Self { root, names, pending: vec![0], seen: BTreeSet::new(), open: None, lost: BTreeSet::new() }
    }

    /// Returns the next file, once even if it has several names.
    pub(super) fn next(&mut self) -> Option<Step> {
        loop {
            let index = self.pending.pop()?;
            let (parent, name, file) = &self.names[index];
            if self.seen.insert(*file) {
                return Some(Step { index, dir: self.names[*parent].2, name: name.clone(), file: *file });
            }
        }
    }

    pub(super) fn descend(&mut self, step: &Step, entries: &BTreeMap<OsString, FileId>) {
        for (name, file) in entries {
            self.pending.push(self.names.len());
            self.names.push((step.index, name.clone(), *file));
        }
    }

    /// Opens a step's file. Returns `None` if its path no longer leads to it.
    pub(super) fn open(&mut self, step: &Step, flags: OFlags) -> io::Result<Option<(File, Metadata)>> {
        let file = match self.dir(step).and_then(|dir| open_beneath(dir, &step.name, flags)) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            opened => opened?,
        };
        let metadata = file.metadata()?;
        if metadata.dev() != self.root.metadata()?.dev() {
            return Err(io::Error::other(format!("`{}` in the volume is a mount point", step.name.display())));
        }
        Ok((metadata.ino() == step.file.0).then_some((file, metadata)))
    }

    /// Opens the directory that holds a step's name. It is reached from the previous one, so that a pass takes linear time
    /// at any depth.
    pub(super) fn dir(&mut self, step: &Step) -> rustix::io::Result<&File> {
        let mut path = Vec::new();
        let mut at = self.names[step.index].0;
        // A parent has a lower index than its children, so this ends at the common ancestor.
        loop {
            if self.lost.contains(&at) {
                self.lost.extend(path);
                return Err(Errno::NOENT);
            }
            match at.cmp(&self.open.as_ref().map_or(0, |(index, _)| *index)) {
                Ordering::Equal => break,
                Ordering::Less => self.open = self.parent_of_open(),
                Ordering::Greater => {
                    path.push(at);
                    at = self.names[at].0;
                }
            }
        }
        while let Some(&index) = path.last() {
            let opened = open_beneath(self.current(), &self.names[index].1, OFlags::PATH | OFlags::DIRECTORY);
            self.open = Some((index, opened.inspect_err(|_| self.lost.extend(&path))?));
            path.pop();
        }
        Ok(self.current())
    }

    fn current(&self) -> &File {
        self.open.as_ref().map_or(self.root, |(_, dir)| dir)
    }

    /// Returns `None` for the root, and if the open directory has been moved out of its parent.
    fn parent_of_open(&self) -> Option<(usize, File)> {
        let (index, dir) = self.open.as_ref()?;
        let index = Some(self.names[*index].0).filter(|parent| *parent != 0)?;
        let parent = open_beneath(dir, "..".as_ref(), OFlags::PATH | OFlags::DIRECTORY).ok()?;
        (parent.metadata().ok()?.ino() == self.names[index].2.0).then_some((index, parent))
    }
}

pub(super) fn open_root(path: &Path) -> io::Result<File> {
    Ok(sys::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into())
}

pub(super) fn unstable() -> io::Error {
    io::Error::other("files in the volume keep moving, or were changed by a program outside Dhow")
}

struct Found {
    /// `None` for FIFOs, sockets and devices, which are not copied.
    kind: Option<Kind>,
    mode: u32,
    entries: BTreeMap<OsString, FileId>,
}

/// Gets a directory, a name in it that the disk cannot read, and the error. The name is empty for a part of the listing.
/// Unless it fails, the survey leaves that name out.
pub(super) type Lost<'a> = &'a mut dyn FnMut(&File, &OsStr, io::Error) -> io::Result<()>;

/// Returns the names as they are after the last record that `changes` has returned. All files are empty in it.
pub(super) fn survey(
    root: &File,
    limits: Limits,
    mut changes: impl FnMut() -> Result<Vec<Record>>,
    lost: Lost<'_>,
) -> Result<Tree> {
    let root_id = FileId(root.metadata()?.ino());
    let mut nodes = BTreeMap::new();
    for _ in 0..PASSES_MAX {
        let mut walk = Walk::new(root, root_id);
        let mut complete = true;
        while let Some(step) = walk.next() {
            if !nodes.contains_key(&step.file) {
                complete = false;
                nodes.extend(read(&mut walk, &step, limits, lost)?.map(|found| (step.file, found)));
                changes()?.iter().for_each(|record| replay(&mut nodes, &record.change));
            }
            if let Some(found) = nodes.get(&step.file) {
                walk.descend(&step, &found.entries);
                check_limit(walk.names.len() as u64 - 1, limits.names, "names")?;
            }
        }
        if complete {
            return into_tree(nodes, root_id, limits);
        }
    }
    Err(unstable().into())
}

fn read(walk: &mut Walk<'_>, step: &Step, limits: Limits, lost: Lost<'_>) -> Result<Option<Found>> {
    let Some((file, metadata)) = walk.open(step, OFlags::PATH)? else { return Ok(None) };
    let mut found = Found { kind: None, mode: metadata.mode() & 0o7777, entries: BTreeMap::new() };
    if metadata.is_file() {
        found.kind = Some(Kind::File);
    } else if metadata.is_symlink() {
        let target = sys::readlinkat(&file, c"", Vec::new()).map_err(io::Error::from)?;
        found.kind = Some(Kind::Symlink { target: OsString::from_vec(target.into_bytes()) });
    } else if metadata.is_dir() {
        found.kind = Some(Kind::Directory);
        match list(&file, limits.names, &mut found.entries, lost) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if is_disk_fault(&error) => lost(&file, "".as_ref(), error)?,
            listed => listed?,
        }
    }
    Ok(Some(found))
}

/// Lists a directory. Stops after the first entry beyond `names_max`.
fn list(dir: &File, names_max: u64, entries: &mut BTreeMap<OsString, FileId>, lost: Lost<'_>) -> io::Result<()> {
    for entry in sys::Dir::new(open_beneath(dir, ".".as_ref(), OFlags::RDONLY)?)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name == "." || name == ".." {
            continue;
        }
        // The entry's own number differs from `st_ino` on some file systems.
        match sys::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => continue,
            Err(errno) if is_disk_fault(&errno.into()) => lost(dir, name, errno.into())?,
            stat => _ = entries.insert(name.to_owned(), FileId(stat?.st_ino)),
        }
        if entries.len() as u64 > names_max {
            break;
        }
    }
    Ok(())
}

fn replay(nodes: &mut BTreeMap<FileId, Found>, change: &Change) {
    let mut assign = |entry: &Entry, file: Option<FileId>| {
        // A directory that is not listed yet will be listed after this change.
        let dir = nodes.get_mut(&entry.dir).filter(|dir| dir.kind == Some(Kind::Directory))?;
        match file {
            Some(file) => dir.entries.insert(entry.name.clone(), file),
            None => dir.entries.remove(&entry.name),
        }
    };
    match change {
        Change::Create { entry, file, kind, mode } => {
            assign(entry, Some(*file));
            nodes.insert(*file, Found { kind: Some(kind.clone()), mode: *mode, entries: BTreeMap::new() });
        }
        Change::Link { entry, file } => {
            assign(entry, Some(*file));
        }
        Change::Remove { entry, file } => {
            assign(entry, None);
            // If it has another name, it is read again.
            nodes.remove(file);
        }
        Change::Rename { from, to, file } => {
            assign(from, None);
            assign(to, Some(*file));
        }
        Change::Write { .. } | Change::SetLen { .. } | Change::Touch { .. } => {}
    }
}

fn into_tree(mut nodes: BTreeMap<FileId, Found>, root: FileId, limits: Limits) -> Result<Tree> {
    let top = nodes.remove(&root).ok_or_else(unstable)?;
    let mut tree = Tree::new(root, top.mode, Stored(1));
    let mut pending = vec![(root, top.entries)];
    while let Some((dir, entries)) = pending.pop() {
        for (name, file) in entries {
            let entry = Entry { dir, name };
            let change = match nodes.remove(&file) {
                Some(Found { kind: Some(kind), mode, entries }) => {
                    pending.push((file, entries));
                    Change::Create { entry, file, kind, mode }
                }
                None if tree.get(file).is_some() => Change::Link { entry, file },
                _ => continue,
            };
            tree.apply(&change, UNIX_EPOCH, limits)?;
        }
    }
    Ok(tree)
}
