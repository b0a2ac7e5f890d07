//! Renames and hard links, which can cross the boundary of a claim.
//!
//! No record can describe such a [`Crossing`], so it fails with `EXDEV` unless both claims allow it.

use std::fs::File;
use std::io;
use std::sync::Arc;

use dhow_volume::{Crossing, Volume};
use rustix::io::Errno;
use wasmtime_wasi::filesystem::Descriptor;

use super::{Claim, Claimed};
use crate::sqlite_logs;

/// The two directories of an operation, of which at least one is in a claim.
pub(crate) struct Pair {
    from: Claimed,
    to: Claimed,
}

impl Pair {
    /// Returns `None` if neither descriptor is in a claim.
    pub(crate) fn new(ends: [(Option<Claimed>, &Descriptor); 2]) -> Option<Self> {
        ends.iter().find(|(claimed, _)| claimed.is_some())?;
        let [from, to] = ends.map(|(claimed, descriptor)| {
            claimed
                .unwrap_or_else(|| Claimed { claim: Claim::new(Volume::unmanaged()), descriptor: descriptor.clone() })
        });
        Some(Self { from, to })
    }

    pub(crate) async fn link(self, follow: bool, path: String, to_path: String) -> io::Result<()> {
        let ((dir, to), other) = (self.dirs()?, self.to.claim.volume.clone());
        if follow {
            return Err(Errno::INVAL.into());
        }
        let link = move |volume: &Volume, dir: &File| {
            let crossings = cross(volume, &other)?;
            volume.link(dir, path, to, to_path)?;
            crossings.into_iter().flatten().for_each(Crossing::expose);
            Ok(())
        };
        self.from.change(dir, link).await
    }

    pub(crate) async fn rename(self, path: String, to_path: String) -> io::Result<()> {
        let ((dir, to), other) = (self.dirs()?, self.to.claim.volume.clone());
        let rename = move |volume: &Volume, dir: &File| {
            let crossings = cross(volume, &other)?;
            sqlite_logs::leaving(dir, &path);
            sqlite_logs::leaving(&to, &to_path);
            volume.rename(dir, path, &to, &to_path)?;
            if let Some(sides) = crossings {
                Crossing::renamed(sides, to, to_path);
            }
            Ok(())
        };
        self.from.change(dir, rename).await
    }

    fn dirs(&self) -> io::Result<(Arc<File>, Arc<File>)> {
        match self.to.descriptor {
            Descriptor::Dir(_) => Ok((self.from.dir()?, self.to.dir()?)),
            Descriptor::File(_) => Err(Errno::NOTDIR.into()),
        }
    }
}

/// Returns the guards that a crossing needs, or none within one claim.
fn cross<'a>(from: &'a Volume, to: &'a Volume) -> io::Result<Option<[Crossing<'a>; 2]>> {
    if std::ptr::eq(from, to) {
        return Ok(None);
    }
    to.check()?;
    Ok(Some([from.cross().ok_or(Errno::XDEV)?, to.cross().ok_or(Errno::XDEV)?]))
}
