//! Converts between the files of a copy and a plain directory, by hard links.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{self as sys, AtFlags, Mode, OFlags, Timespec, Timestamps};

use super::codec::split_time;
use super::files::Files;
use super::survey::{Walk, open_root, survey, unstable};
use super::tree::{Node, Tree};
use super::{CopyError, Limits, Result, disk};
use crate::Kind;
use crate::reading::open_beneath;

/// A primary cannot make a file set-user-ID or set-group-ID.
const FILE_MODE_MASK: u32 = 0o777;
const DIR_MODE_MASK: u32 = 0o3777;
/// Above this many directories, one `syncfs` replaces their syncs, each of which commits the file system's journal.
const DIR_SYNCS_MAX: usize = 32;

const ROOT: &str = "root";

/// Builds the durable plain directory of a tree inside the new directory `scratch`, and returns its path.
pub(super) fn build(tree: &Tree, files: &Files, scratch: &Path) -> io::Result<PathBuf> {
    let path = scratch.join(ROOT);
    std::fs::create_dir_all(&path)?;
    let scratch = File::open(scratch)?;
    for (_, node) in tree.nodes().filter(|(_, node)| node.is_file()) {
        let name = Files::name(node.stored);
        sys::chmodat(&files.dir, &name, Mode::from_raw_mode(node.mode & FILE_MODE_MASK), AtFlags::empty())?;
        sys::utimensat(&files.dir, &name, &times(node), AtFlags::SYMLINK_NOFOLLOW)?;
    }
    let sync_each = tree.nodes().filter(|(_, node)| node.is_dir()).count() <= DIR_SYNCS_MAX;
    // Only the current directory is open, so depth costs neither descriptors nor stack.
    let mut current = File::open(&path)?;
    let mut ancestors = vec![tree.root];
    let leave = |dir: &File, node: &Node| -> io::Result<File> {
        let parent = open_dir(dir, "..".as_ref())?;
        sys::futimens(dir, &times(node))?;
        sys::fchmod(dir, Mode::from_raw_mode(node.mode & DIR_MODE_MASK))?;
        if sync_each {
            disk::sync_dir(dir)?;
        }
        Ok(parent)
    };
    for (dir, name, file) in tree.walk() {
        while let Some(done) = ancestors.pop_if(|ancestor| *ancestor != dir) {
            current = leave(&current, tree.node(done))?;
        }
        let node = tree.node(file);
        match &node.kind {
            Kind::File => sys::linkat(&files.dir, Files::name(node.stored), &current, name, AtFlags::empty())?,
            Kind::Symlink { target } => {
                // A symbolic link can have several names too.
                let first = file.0.to_string();
                match sys::symlinkat(target, &scratch, &first) {
                    Err(rustix::io::Errno::EXIST) => {}
                    created => created?,
                }
                sys::utimensat(&scratch, &first, &times(node), AtFlags::SYMLINK_NOFOLLOW)?;
                sys::linkat(&scratch, &first, &current, name, AtFlags::empty())?;
            }
            Kind::Directory => {
                sys::mkdirat(&current, name, Mode::RWXU)?;
                current = open_dir(&current, name)?;
                ancestors.push(file);
            }
        }
    }
    while let Some(done) = ancestors.pop() {
        current = leave(&current, tree.node(done))?;
    }
    if !sync_each {
        disk::sync_file_system(&scratch)?;
    }
    Ok(path)
}

/// Links the files of a plain directory into an empty `files`, and returns its tree.
pub(super) fn adopt(plain: &Path, files: &mut Files) -> Result<Tree> {
    let root = open_root(plain)?;
    // The data is on this disk already.
    let mut is_unreadable = false;
    let lost = &mut |_: &File, _: &OsStr, error| {
        is_unreadable = true;
        Err(error)
    };
    let surveyed = survey(&root, Limits::NONE, || Ok(Vec::new()), lost);
    let mut tree = if is_unreadable { Err(CopyError::Damaged("a directory of the volume")) } else { surveyed }?;
    let mut walk = Walk::new(&root, tree.root);
    while let Some(step) = walk.next() {
        let (_, metadata) = walk.open(&step, OFlags::PATH)?.ok_or_else(unstable)?;
        tree.touch(step.file, metadata.modified()?);
        let node = tree.node(step.file);
        walk.descend(&step, &node.entries);
        if node.is_file() {
            let stored = node.stored;
            files.adopt(stored, walk.dir(&step).map_err(io::Error::from)?, &step.name, metadata.len())?;
            tree.assign(step.file, stored, files.pages(stored, metadata.len())?)?;
        }
    }
    Ok(tree)
}

fn open_dir(dir: &File, name: &OsStr) -> rustix::io::Result<File> {
    open_beneath(dir, name, OFlags::RDONLY | OFlags::DIRECTORY)
}

fn times(node: &Node) -> Timestamps {
    let (tv_sec, nanos) = split_time(node.modified);
    let time = Timespec { tv_sec, tv_nsec: nanos as _ };
    Timestamps { last_access: time, last_modification: time }
}
