//! The names, sizes and times of a volume, in memory. Every change from a primary is checked here.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{SystemTime, UNIX_EPOCH};

use super::CopyError::Refused;
use super::pages::{Pages, runs};
use super::{Limits, Result, check_limit};
use crate::shape::{FILE_BYTES_MAX, HARD_LINKS_MAX, TEXT_BYTES_MAX};
use crate::{Change, Entry, FileId, Kind, WRITE_BYTES_MAX};

/// Linux's `NAME_MAX`.
const NAME_BYTES_MAX: usize = 255;
/// Linux's `PATH_MAX`, without the terminator.
const TARGET_BYTES_MAX: usize = 4095;

/// The name of a file's contents in `files/`. Unlike a [`FileId`], it is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stored(pub(super) u64);

/// A file, directory or symbolic link.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) mode: u32,
    pub(super) modified: SystemTime,
    /// Unused, like `pages`, unless it is a regular file.
    pub(super) stored: Stored,
    pub(super) pages: Pages,
    /// Empty unless it is a directory.
    pub(super) entries: BTreeMap<OsString, FileId>,
    /// Meaningful only for a directory, which has one name.
    parent: FileId,
    links: u64,
}

/// The consequence of a change for the contents of files.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    None,
    /// The change is to be applied to these contents.
    Modified(Stored),
    /// A node lost its last name.
    Released(FileId, Stored),
}

#[derive(Debug)]
pub(super) struct Tree {
    pub(super) root: FileId,
    pub(super) next_stored: Stored,
    /// Boxed, because a map that is filled in order leaves half of its space unused.
    nodes: BTreeMap<FileId, Box<Node>>,
    bytes: u64,
    names: u64,
    text_bytes: u64,
}

impl Node {
    fn new(kind: Kind, mode: u32, modified: SystemTime, stored: Stored, parent: FileId) -> Self {
        Self { kind, mode, modified, stored, pages: Pages::default(), entries: BTreeMap::new(), parent, links: 0 }
    }

    pub(super) fn is_file(&self) -> bool {
        self.kind == Kind::File
    }

    pub(super) fn is_dir(&self) -> bool {
        self.kind == Kind::Directory
    }
}

impl Tree {
    pub(super) fn new(root: FileId, mode: u32, next_stored: Stored) -> Self {
        let nodes = BTreeMap::from([(root, Box::new(Node::new(Kind::Directory, mode, UNIX_EPOCH, Stored(0), root)))]);
        Self { root, next_stored, nodes, bytes: 0, names: 0, text_bytes: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn names(&self) -> u64 {
        self.names
    }

    pub(super) fn get(&self, file: FileId) -> Option<&Node> {
        self.nodes.get(&file).map(Box::as_ref)
    }

    /// Returns a node that an entry of this tree names.
    pub(super) fn node(&self, file: FileId) -> &Node {
        &self.nodes[&file]
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = (FileId, &Node)> {
        self.nodes.iter().map(|(file, node)| (*file, &**node))
    }

    pub(super) fn lookup(&self, dir: FileId, name: &OsStr) -> Option<FileId> {
        self.get(dir)?.entries.get(name).copied()
    }

    /// Lists every entry as (directory, name, file). A directory's entries directly follow its own.
    pub(super) fn walk(&self) -> impl Iterator<Item = (FileId, &OsStr, FileId)> {
        let mut stack = vec![(self.root, self.node(self.root).entries.iter())];
        std::iter::from_fn(move || {
            loop {
                let (dir, entries) = stack.last_mut()?;
                let Some((name, &file)) = entries.next() else {
                    stack.pop();
                    continue;
                };
                let dir = *dir;
                stack.push((file, self.node(file).entries.iter()));
                return Some((dir, name.as_os_str(), file));
            }
        })
    }

    /// Applies a change, or fails and leaves the tree as it was.
    pub(super) fn apply(&mut self, change: &Change, modified: SystemTime, limits: Limits) -> Result<Effect> {
        match change {
            Change::Create { entry, file, kind, mode } => {
                self.create(entry, *file, Node::new(kind.clone(), *mode, modified, self.next_stored, *file), limits)?;
                Ok(Effect::None)
            }
            Change::Link { entry, file } => {
                let node = self.get(*file).filter(|node| !node.is_dir()).ok_or(Refused("a link to an unknown file"))?;
                check_limit(node.links + 1, HARD_LINKS_MAX, "links to one file")?;
                self.check_new(entry, 0, limits)?;
                self.attach(entry, *file, modified);
                Ok(Effect::None)
            }
            Change::Remove { entry, file } => {
                self.check_named(entry, *file)?;
                self.check_empty(*file)?;
                self.detach(entry, modified);
                Ok(self.release(*file))
            }
            Change::Rename { from, to, file } => self.rename(from, to, *file, modified),
            Change::Write { bytes, .. } if !(1..=WRITE_BYTES_MAX).contains(&bytes.len()) => {
                Err(Refused("a write is empty or too long"))
            }
            Change::Write { file, .. } | Change::SetLen { file, .. } => self.modify(*file, change, modified, limits),
            Change::Touch { file } => {
                self.touch(*file, modified);
                Ok(Effect::None)
            }
        }
    }

    /// Gives a regular file contents that are already stored. Returns its previous contents.
    pub(super) fn assign(&mut self, file: FileId, stored: Stored, pages: Pages) -> Result<Stored> {
        let node = self.nodes.get_mut(&file).filter(|node| node.is_file()).ok_or(Refused("not a regular file"))?;
        self.bytes = self.bytes - node.pages.bytes() + pages.bytes();
        node.pages = pages;
        Ok(std::mem::replace(&mut node.stored, stored))
    }

    /// Finds the data of each regular file, given its contents and length. A checkpoint has only the lengths.
    pub(super) fn measure(&mut self, mut pages: impl FnMut(Stored, u64) -> std::io::Result<Pages>) -> Result<()> {
        for node in self.nodes.values_mut().filter(|node| node.pages.len() > 0) {
            let found = pages(node.stored, node.pages.len())?;
            self.bytes = self.bytes - node.pages.bytes() + found.bytes();
            node.pages = found;
        }
        Ok(())
    }

    pub(super) fn touch(&mut self, file: FileId, modified: SystemTime) {
        if let Some(node) = self.nodes.get_mut(&file) {
            node.modified = modified;
        }
    }

    fn create(&mut self, entry: &Entry, file: FileId, node: Node, limits: Limits) -> Result<()> {
        if self.nodes.contains_key(&file) {
            return Err(Refused("a new file has a number that is in use"));
        }
        if let Kind::Symlink { target } = &node.kind
            && (!(1..=TARGET_BYTES_MAX).contains(&target.len()) || target.as_bytes().contains(&0))
        {
            return Err(Refused("a symbolic link has an invalid target"));
        }
        let target_bytes = target_bytes(&node.kind);
        let modified = node.modified;
        self.check_new(entry, target_bytes, limits)?;
        self.text_bytes += target_bytes;
        self.next_stored.0 += 1;
        self.nodes.insert(file, Box::new(node));
        self.attach(entry, file, modified);
        Ok(())
    }

    fn rename(&mut self, from: &Entry, to: &Entry, file: FileId, modified: SystemTime) -> Result<Effect> {
        self.check_named(from, file)?;
        self.check_place(to)?;
        let text_bytes = self.text_bytes + to.name.len() as u64 - from.name.len() as u64;
        check_limit(text_bytes, TEXT_BYTES_MAX, "bytes of names")?;
        let is_dir = self.node(file).is_dir();
        let parent = |dir: &FileId| (*dir != self.root).then(|| self.node(*dir).parent);
        if is_dir && std::iter::successors(Some(to.dir), parent).any(|dir| dir == file) {
            return Err(Refused("a directory is moved into itself"));
        }
        let replaced = self.lookup(to.dir, &to.name);
        if let Some(replaced) = replaced {
            if replaced == file || self.node(replaced).is_dir() != is_dir {
                return Err(Refused("a rename cannot replace its target"));
            }
            self.check_empty(replaced)?;
            self.detach(to, modified);
        }
        self.detach(from, modified);
        self.attach(to, file, modified);
        Ok(replaced.map_or(Effect::None, |replaced| self.release(replaced)))
    }

    /// Applies a `Write` or a `SetLen`.
    fn modify(&mut self, file: FileId, change: &Change, modified: SystemTime, limits: Limits) -> Result<Effect> {
        // A guest can still write to a file that has no name in the volume.
        let Some(node) = self.nodes.get_mut(&file) else { return Ok(Effect::None) };
        let old_len = node.pages.len();
        let others = self.bytes - node.pages.bytes();
        let (len, runs) = match (change, &node.kind) {
            (Change::Write { offset, bytes, .. }, Kind::File) => {
                (old_len.max(offset.saturating_add(bytes.len() as u64)), runs(*offset, bytes, old_len))
            }
            (Change::SetLen { len, .. }, Kind::File) => (*len, Vec::new()),
            _ => return Err(Refused("not a regular file")),
        };
        let bytes = others + node.pages.bytes_after(len.max(old_len), &runs);
        if bytes > self.bytes {
            check_limit(bytes, limits.bytes, "bytes")?;
        }
        if len > old_len {
            check_limit(len, FILE_BYTES_MAX, "bytes in one file")?;
        }
        node.pages.set_len(len);
        runs.into_iter().for_each(|run| node.pages.mark(run.pages, run.is_data));
        (self.bytes, node.modified) = (others + node.pages.bytes(), modified);
        Ok(Effect::Modified(node.stored))
    }

    fn check_place(&self, entry: &Entry) -> Result<()> {
        let name = entry.name.as_bytes();
        if matches!(name, b"" | b"." | b"..")
            || name.len() > NAME_BYTES_MAX
            || name.contains(&b'/')
            || name.contains(&0)
        {
            return Err(Refused("a name is not a single path component"));
        }
        if self.get(entry.dir).is_some_and(Node::is_dir) { Ok(()) } else { Err(Refused("unknown directory")) }
    }

    fn check_new(&self, entry: &Entry, target_bytes: u64, limits: Limits) -> Result<()> {
        self.check_place(entry)?;
        if self.lookup(entry.dir, &entry.name).is_some() {
            return Err(Refused("a new name is in use"));
        }
        check_limit(self.names + 1, limits.names, "names")?;
        check_limit(self.text_bytes + entry.name.len() as u64 + target_bytes, TEXT_BYTES_MAX, "bytes of names")
    }

    fn check_named(&self, entry: &Entry, file: FileId) -> Result<()> {
        if self.lookup(entry.dir, &entry.name) == Some(file) { Ok(()) } else { Err(Refused("unknown name")) }
    }

    fn check_empty(&self, file: FileId) -> Result<()> {
        if self.node(file).entries.is_empty() { Ok(()) } else { Err(Refused("a removed directory is not empty")) }
    }

    fn attach(&mut self, entry: &Entry, file: FileId, modified: SystemTime) {
        let dir = self.node_mut(entry.dir);
        dir.entries.insert(entry.name.clone(), file);
        dir.modified = modified;
        let node = self.node_mut(file);
        node.links += 1;
        node.parent = entry.dir;
        self.names += 1;
        self.text_bytes += entry.name.len() as u64;
    }

    fn detach(&mut self, entry: &Entry, modified: SystemTime) {
        let dir = self.node_mut(entry.dir);
        dir.modified = modified;
        let file = dir.entries.remove(&entry.name).expect("the entry was looked up");
        self.node_mut(file).links -= 1;
        self.names -= 1;
        self.text_bytes -= entry.name.len() as u64;
    }

    /// Drops a node if it has no name left.
    fn release(&mut self, file: FileId) -> Effect {
        if self.node(file).links > 0 {
            return Effect::None;
        }
        let node = self.nodes.remove(&file).expect("the node was looked up");
        self.bytes -= node.pages.bytes();
        self.text_bytes -= target_bytes(&node.kind);
        Effect::Released(file, node.stored)
    }

    fn node_mut(&mut self, file: FileId) -> &mut Node {
        self.nodes.get_mut(&file).expect("the node was looked up")
    }
}

fn target_bytes(kind: &Kind) -> u64 {
    match kind {
        Kind::Symlink { target } => target.len() as u64,
        Kind::File | Kind::Directory => 0,
    }
}
