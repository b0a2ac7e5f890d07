//! The writable layer: copies of the image's files, and the record of what the container has removed from its image.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use dhow_files::if_found;
use dhow_runtime_contract::Scratch;
use parking_lot::{ReentrantMutex, ReentrantMutexGuard, RwLock};
use rustix::fs::{self as sys, CWD, FileType, OFlags};
use rustix::io::Errno;

use crate::lookup::{Probe, probe};
use crate::path::{self, prefixes};
use crate::place::{Ending, Node, Pinned, Place, Within};
use crate::tree::{Source, Tree, hash};

/// The file beside the scratch directories in which a copy is made, so that no guest sees half of one.
const UNFINISHED: &str = "unfinished-copy";
/// The time for copying a directory of the image before its rename. The rename then fails with `EXDEV`, as it always
/// does in Linux's overlay file system.
const DIRECTORY_COPY_MAX: Duration = Duration::from_secs(20);

/// The in-memory state of a container's layer. It lasts as long as the container.
#[derive(Debug, Default)]
pub struct Layer(OnceLock<Box<State>>);

/// Most containers never need it, and a node runs thousands.
#[derive(Debug, Default)]
struct State {
    /// By program, the paths at and below which its image is no longer seen. The image's own names limit their number.
    hidden: RwLock<BTreeMap<u64, BTreeSet<String>>>,
    /// The scratch directories that have got their first files. What a guest removes afterward must not come back.
    filled: RwLock<Vec<u64>>,
    /// Held during a change that takes several steps.
    changing: ReentrantMutex<()>,
}

/// Selects whether a copy gets the content of its original.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Content {
    Kept,
    Dropped,
}

impl Layer {
    fn state(&self) -> &State {
        self.0.get_or_init(Box::default)
    }

    /// Gives a scratch directory those of its first files that it lacks, once.
    pub(crate) fn fill(&self, scratch: &Scratch) -> io::Result<()> {
        if scratch.files.is_empty() || self.state().filled.read().contains(&hash(&scratch.host)) {
            return Ok(());
        }
        // Not the lock for changes: a lookup must not wait for a copy.
        let mut filled = self.state().filled.write();
        if filled.contains(&hash(&scratch.host)) {
            return Ok(());
        }
        fs::create_dir_all(&scratch.host)?;
        for (name, content) in &scratch.files {
            let path = scratch.host.join(name);
            match File::create_new(&path) {
                // The next attempt would keep a truncated file.
                Ok(mut file) => file.write_all(content.as_bytes()).inspect_err(|_| _ = fs::remove_file(&path))?,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        filled.push(hash(&scratch.host));
        Ok(())
    }
}

impl Tree {
    /// Gives the container a file or directory of its own at a place, if that is in the image or on no disk. The caller
    /// decides whether the guest may write there.
    pub fn copy_up(&self, place: &mut Place) -> io::Result<()> {
        self.copy_up_with(place, Content::Kept)
    }

    pub(crate) fn copy_up_with(&self, place: &mut Place, content: Content) -> io::Result<()> {
        if matches!(place.node, Node::Direct(_) | Node::Missing) {
            return Ok(());
        }
        let _changing = self.layer.state().changing.lock();
        match self.node_at(&place.within, &place.path)? {
            Node::Direct(_) | Node::Missing => {}
            Node::Image { pinned, .. } if !pinned.meta.is_dir() => self.copy_file(place, &pinned, content)?,
            Node::Image { .. } | Node::Implied => _ = self.own_dir(&place.within, &place.path)?,
        }
        place.node = self.node_at(&place.within, &place.path)?;
        Ok(())
    }

    fn copy_file(&self, place: &Place, original: &Pinned, content: Content) -> io::Result<()> {
        let Source::Own(scratch) = &self.root_of(place).source else { return Err(Errno::ROFS.into()) };
        let dir = self.own_dir(&place.within, path::parent(&place.path))?;
        if original.meta.is_symlink() {
            sys::symlinkat(original.target()?, &dir, place.name())?;
        } else {
            let unfinished = scratch.host.with_file_name(UNFINISHED);
            let copy = || -> io::Result<()> {
                let mut copy = File::create(&unfinished)?;
                if content == Content::Kept {
                    io::copy(&mut original.reopen(OFlags::RDONLY)?, &mut copy)?;
                }
                copy.set_permissions(Permissions::from_mode(original.meta.mode() & 0o777 | 0o200))?;
                // Web servers derive ETags from the time.
                copy.set_modified(original.meta.modified()?)?;
                Ok(sys::renameat(CWD, &unfinished, &dir, place.name())?)
            };
            copy().inspect_err(|_| _ = fs::remove_file(&unfinished))?;
        }
        self.hide(&place.path);
        Ok(())
    }

    /// Copies all that the image has at and below a place, which can then be renamed.
    pub(crate) fn copy_up_all(&self, top: &mut Place) -> io::Result<()> {
        let deadline = Instant::now() + DIRECTORY_COPY_MAX;
        let mut pending = vec![top.path.clone()];
        while let Some(path) = pending.pop() {
            if Instant::now() > deadline {
                return Err(Errno::XDEV.into());
            }
            let node = self.node_at(&top.within, &path)?;
            let mut place = Place { path, within: top.within.clone(), node, ending: Ending::Name };
            if self.is_merged(&place)? {
                for entry in self.list(&place)? {
                    // A name that is not UTF-8 cannot be copied, and must not be lost.
                    pending.push(format!("{}/{}", place.path, entry.map_err(|_| Errno::XDEV)?.0));
                }
            }
            self.copy_up(&mut place)?;
        }
        top.node = self.node_at(&top.within, &top.path)?;
        Ok(())
    }

    /// Opens a directory in the mount itself. If only the image has it, or no disk, it is made.
    pub(crate) fn own_dir(&self, within: &Within, dir: &str) -> io::Result<Arc<File>> {
        if let Probe::Found(pinned) = self.probe_direct(within, dir)? {
            return if pinned.meta.is_dir() { Ok(pinned.file) } else { Err(Errno::NOTDIR.into()) };
        }
        let _changing = self.layer.state().changing.lock();
        self.require_dir(within, dir)?;
        let root = &self.roots[within.root];
        match &root.source {
            Source::Own(scratch) => fs::create_dir_all(&scratch.host)?,
            _ if root.read_only => return Err(Errno::ROFS.into()),
            _ => {}
        }
        let mut at = self.top(within)?.ok_or(Errno::NOENT)?;
        for name in prefixes(dir, within.len).map(path::name) {
            match root.volume().create_dir(&at, name) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            at = match probe(at, name)? {
                Probe::Found(pinned) if pinned.meta.is_dir() => pinned.file,
                Probe::Found(_) | Probe::Blocked => return Err(Errno::NOTDIR.into()),
                Probe::Missing => return Err(Errno::NOENT.into()),
            };
        }
        Ok(at)
    }

    /// Excludes other changes of the layer, if one of these places is in it, and looks them up again.
    pub(crate) fn lock_layer(&self, places: &mut [&mut Place]) -> io::Result<Option<ReentrantMutexGuard<'_, ()>>> {
        let is_affected = |place: &Place| {
            self.is_layered(&place.within) && (!self.image.is_empty() || place.kind() == Some(FileType::Directory))
        };
        if !places.iter().any(|place| is_affected(place)) {
            return Ok(None);
        }
        let changing = self.layer.state().changing.lock();
        for place in places {
            place.node = self.node_at(&place.within, &place.path)?;
        }
        Ok(Some(changing))
    }

    /// Whether a place would show something else once its mount has lost the name.
    pub(crate) fn needs_hiding(&self, place: &Place) -> io::Result<bool> {
        Ok(match self.is_layered(&place.within) {
            true => self.has_underlay(&place.path)?,
            false => self.is_expected(&place.path),
        })
    }

    /// Removes a name that the mount may lack, and keeps the image from showing in its place.
    pub(crate) fn remove(&self, place: &Place, unlink: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let needs_hiding = self.needs_hiding(place)?;
        if let Node::Direct(_) = place.node {
            let removed = if_found(unlink(&*self.own_dir(&place.within, path::parent(&place.path))?))?;
            removed.or(needs_hiding.then_some(())).ok_or(Errno::NOENT)?;
        }
        if needs_hiding {
            self.hide(&place.path);
        }
        Ok(())
    }

    pub(crate) fn hide(&self, path: &str) {
        let mut hidden = self.layer.state().hidden.write();
        let hidden = hidden.entry(self.program).or_default();
        // `0` follows `/` in ASCII.
        hidden.extract_if(format!("{path}/")..format!("{path}0"), |_| true).for_each(drop);
        hidden.insert(path.to_owned());
    }

    pub(crate) fn is_hidden(&self, path: &str) -> bool {
        let Some(state) = self.layer.0.get() else { return false };
        let hidden = state.hidden.read();
        hidden.get(&self.program).is_some_and(|hidden| prefixes(path, 0).any(|prefix| hidden.contains(prefix)))
    }
}
