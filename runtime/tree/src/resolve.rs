//! Follows the links and `..` of a guest's path through the mounts.

use std::fs::File;
use std::io;
use std::sync::Arc;

use rustix::fs::FileType;
use rustix::io::Errno;

use crate::lookup::Parent;
use crate::path::{self, normalize, prefixes};
use crate::place::{Ending, Node, Place, Within};
use crate::tree::Tree;

/// The longest path, as on Linux. A longer one fails with `ENAMETOOLONG`.
pub const PATH_BYTES_MAX: usize = 4096;
/// Links on one path, as on Linux. More fail with `ELOOP`.
const LINKS_MAX: usize = 40;
/// The bytes of all paths that one call has the kernel look up, which takes it about 0.1 s. More fail with `ELOOP`.
const LOOKUP_BYTES_MAX: usize = 4 << 20;

/// The directory that a path starts in.
#[derive(Clone, Debug)]
pub struct Base {
    path: String,
    reach: Reach,
}

#[derive(Clone, Debug)]
enum Reach {
    /// The whole tree. The base's own path may have links.
    Tree,
    /// Only what is below the base, as WASI demands of a directory that a program has opened.
    Below(Within),
}

/// The treatment of a link at the end of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Last {
    Follow,
    /// It is followed only before a trailing slash, as by `lstat`.
    NoFollow,
    /// It is followed unless a slash comes after it, which `open` with `O_CREAT` refuses whatever the name is.
    Create,
    /// It is never followed, because the name itself is created, removed or renamed.
    Name,
}

impl Base {
    /// Returns a base from which the whole tree can be reached.
    pub fn at(path: &str) -> Self {
        Self { path: normalize(path), reach: Reach::Tree }
    }

    /// Returns the canonical path that the directory had when it was opened.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether paths must stay below it.
    pub fn is_confined(&self) -> bool {
        matches!(self.reach, Reach::Below(_))
    }

    pub(crate) fn by_path(place: &Place) -> Self {
        Self { path: place.path.clone(), reach: Reach::Below(place.within.clone()) }
    }

    pub(crate) fn by_descriptor(place: &Place, dir: Arc<File>) -> Self {
        let mut path = place.path[..place.path.floor_char_boundary(PATH_BYTES_MAX)].to_owned();
        if path.len() < place.path.len() {
            // Nothing is mounted this deep, so the path only has to name a place in messages.
            path.push('…');
        }
        let within = Within { root: place.within.root, anchor: Some(dir), len: path.len() };
        Self { path, reach: Reach::Below(within) }
    }
}

/// The state of one resolution.
struct Walk<'a> {
    tree: &'a Tree,
    base: &'a Base,
    /// The canonical path that has been reached.
    at: String,
    /// The names that are left, the next one last.
    pending: Vec<String>,
    links: usize,
    lookup_bytes: usize,
}

impl Tree {
    /// Finds the place that a path names.
    pub fn resolve(&self, base: &Base, path: &str, last: Last) -> io::Result<Place> {
        if path.is_empty() {
            return Err(Errno::NOENT.into());
        } else if path.len() >= PATH_BYTES_MAX {
            return Err(Errno::NAMETOOLONG.into());
        } else if path.starts_with('/') && (base.is_confined() || self.is_one_volume) {
            return Err(Errno::PERM.into());
        }
        let mut walk = Walk { tree: self, base, at: String::new(), pending: Vec::new(), links: 0, lookup_bytes: 0 };
        let place = walk.run(path, last)?;
        // The update of a ConfigMap swaps a link and removes its old target, possibly just after the link was read.
        if place.kind().is_none() && walk.links > 0 { walk.run(path, last) } else { Ok(place) }
    }

    /// Finds the place of a path that starts at the root, with or without a slash.
    pub fn find(&self, path: &str) -> io::Result<Place> {
        self.resolve(&Base::at("/"), &format!("./{path}"), Last::Follow)
    }
}

impl Walk<'_> {
    fn run(&mut self, path: &str, last: Last) -> io::Result<Place> {
        self.links = 0;
        self.at.clear();
        self.pending.clear();
        let trimmed = path.trim_end_matches('/');
        self.push(if last == Last::Name && !trimmed.is_empty() { trimmed } else { path });
        if self.base.is_confined() {
            self.at.push_str(&self.base.path);
        } else if !path.starts_with('/') {
            self.push(&self.base.path);
        }
        let mut place = self.walk(last)?;
        if last == Last::Name {
            place.ending = match path::name(&format!("/{trimmed}")) {
                // A guest's library sends the path of a preopened directory itself like this.
                "." if path == "." && !self.base.is_confined() && !self.base.path.is_empty() => Ending::Name,
                "" | "." => Ending::Dot,
                ".." => Ending::DotDot,
                _ if trimmed.len() < path.len() => Ending::Slash,
                _ => Ending::Name,
            };
        }
        Ok(place)
    }

    fn walk(&mut self, last: Last) -> io::Result<Place> {
        loop {
            let known = self.at.len();
            let ending = self.take_names();
            let (len, within, node) = self.descend(known)?;
            let is_end = len == self.at.len() && self.pending.is_empty();
            let follows = !is_end || ending != Ending::Name || matches!(last, Last::Follow | Last::Create);
            match node.kind() {
                _ if is_end && ending == Ending::Slash && last == Last::Create => {
                    return Ok(Place { path: self.at.clone(), within, node, ending });
                }
                Some(FileType::Symlink) if follows => {
                    self.follow(&node, len, ending)?;
                }
                Some(FileType::Directory) if !is_end => self.go_up()?,
                None if !is_end || ending == Ending::Dot => return Err(Errno::NOENT.into()),
                Some(kind) if kind != FileType::Directory && (!is_end || ending != Ending::Name) => {
                    return Err(Errno::NOTDIR.into());
                }
                _ => return Ok(Place { path: self.at.clone(), within, node, ending }),
            }
        }
    }

    fn push(&mut self, path: &str) {
        self.pending.extend(path.rsplit('/').map(str::to_owned));
    }

    /// Appends the names before the next `..` to the path, and returns how they end.
    fn take_names(&mut self) -> Ending {
        let mut ending = Ending::Dot;
        while let Some(name) = self.pending.pop_if(|name| name != "..") {
            ending = match name.as_str() {
                "" if ending == Ending::Name => Ending::Slash,
                "" => ending,
                "." => Ending::Dot,
                name => {
                    self.at.extend(["/", name]);
                    Ending::Name
                }
            };
        }
        ending
    }

    /// Looks up the path, whose first `known` bytes are a directory. Returns the length of the part that was found: all
    /// of it, unless a link or a file is on the way.
    fn descend(&mut self, known: usize) -> io::Result<(usize, Within, Node)> {
        let within = self.within();
        let mut look = |path: &str, parent| {
            self.lookup_bytes += path.len();
            if self.lookup_bytes > LOOKUP_BYTES_MAX {
                return Err(Errno::LOOP.into());
            }
            self.tree.look(&within, path, parent)
        };
        if let Some(node) = look(&self.at, Parent::Unknown)? {
            return Ok((self.at.len(), within, node));
        }
        for path in prefixes(&self.at, known.max(within.len)) {
            let node = look(path, Parent::Known)?.unwrap_or(Node::Missing);
            match node.kind() {
                None => break,
                Some(FileType::Directory) if path.len() < self.at.len() => {}
                Some(_) => return Ok((path.len(), within, node)),
            }
        }
        Ok((self.at.len(), within, Node::Missing))
    }

    /// Chooses the mount by the path alone, so that a link in an outer mount cannot hide an inner one.
    fn within(&self) -> Within {
        let root = self.tree.innermost(&self.at);
        let len = self.tree.roots[root].guest.len();
        match &self.base.reach {
            Reach::Below(within) if len <= self.base.path.len() => within.clone(),
            Reach::Below(_) | Reach::Tree => Within { root, anchor: None, len },
        }
    }

    /// Replaces the link that ends at `len` with its target.
    fn follow(&mut self, link: &Node, len: usize, ending: Ending) -> io::Result<()> {
        self.links += 1;
        if self.links > LINKS_MAX {
            return Err(Errno::LOOP.into());
        }
        let target = link.pinned().ok_or(Errno::NOENT)?.target()?;
        match ending {
            Ending::Name => {}
            Ending::Slash => self.push(""),
            Ending::Dot | Ending::DotDot => self.push("."),
        }
        let rest = self.at.split_off(len);
        if let Some(rest) = rest.strip_prefix('/') {
            self.push(rest);
        }
        self.push(&target);
        let kept = if target.starts_with('/') { 0 } else { path::parent(&self.at).len() };
        if self.base.is_confined() && (target.starts_with('/') || kept < self.base.path.len()) {
            return Err(Errno::PERM.into());
        }
        self.at.truncate(kept);
        Ok(())
    }

    fn go_up(&mut self) -> io::Result<()> {
        let is_refused = match self.base.reach {
            Reach::Below(_) => self.at.len() <= self.base.path.len(),
            Reach::Tree => self.at.is_empty() && self.tree.is_one_volume,
        };
        if is_refused {
            return Err(Errno::PERM.into());
        }
        self.pending.pop();
        self.at.truncate(path::parent(&self.at).len());
        Ok(())
    }
}
