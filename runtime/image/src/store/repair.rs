//! Repairs a directory that containers use, from the same files unpacked again.
//!
//! The directory is not replaced as a whole, because a container that mounts it as a volume holds its descriptor.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use dhow_files::{if_found, sync_directory};

use super::checksums::{Checksums, Fault, Kind};

/// Replaces the entries of `root` that differ from those of `fresh`, which has these checksums. Blocks.
pub(super) fn replace_damaged(root: &Path, fresh: &Path, sums: &Checksums) -> io::Result<()> {
    for (path, sum) in &sums.0 {
        let is_intact = || match sum.verify(root, path, &mut |_| Ok(())) {
            Ok(()) => Ok(true),
            Err(Fault::Damaged(_)) => Ok(false),
            Err(Fault::Io(error)) => Err(error),
        };
        if is_intact()? {
            continue;
        }
        let from = fresh.join(path);
        let to = root.join(path);
        tracing::warn!(path = %to.display(), "replacing a damaged file of an image");
        if sum.kind == Kind::File && overwrite(&from, &to).is_ok() && is_intact()? {
            continue;
        }
        if sum.kind == Kind::Directory {
            if_found(fs::remove_file(&to))?;
            // Never its parents: the root of an image that was removed meanwhile must not return in part.
            fs::create_dir(&to)?;
        } else {
            if to.symlink_metadata().is_ok_and(|found| found.is_dir()) {
                fs::remove_dir_all(&to)?;
            }
            fs::rename(&from, &to)?;
        }
        to.parent().map_or(Ok(()), sync_directory)?;
    }
    Ok(())
}

/// Writes a file in place, which also repairs it for its open descriptors and its other names.
fn overwrite(from: &Path, to: &Path) -> io::Result<()> {
    if !to.symlink_metadata()?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut source = File::open(from)?;
    let wanted = source.metadata()?;
    fs::set_permissions(to, fs::Permissions::from_mode(wanted.permissions().mode() | 0o200))?;
    let target = File::options().write(true).open(to);
    fs::set_permissions(to, wanted.permissions())?;
    let mut target = target?;
    io::copy(&mut source, &mut target)?;
    target.set_len(wanted.len())?;
    target.set_modified(wanted.modified()?)?;
    target.sync_all()
}
