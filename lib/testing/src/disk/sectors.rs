//! Damage to a file below its file system, which changes neither its times nor anything else that a program can see.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

use super::{BLOCK_BYTES, Disk};
use crate::process::with_context;

/// The request that maps a file's bytes to its device, and the flags of an extent whose bytes are not plainly there:
/// unknown, delayed, inline or unwritten.
const FIEMAP: libc::Ioctl = 0xc020_660b_u32 as libc::Ioctl;
const NOT_STORED: u32 = 0x2 | 0x4 | 0x200 | 0x800;

/// A fault of one sector of 4 KiB. It lasts, also through power cuts, until the sector is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SectorFault {
    /// The lowest bit of the byte is inverted.
    Flipped,
    Zeroed,
    /// Reads fail with `EIO`. It needs [`Disk::create_flash`].
    Unreadable,
}

/// `struct fiemap` with one `struct fiemap_extent`.
#[repr(C)]
#[derive(Default)]
struct Mapping {
    start: u64,
    length: u64,
    flags: u32,
    mapped: u32,
    capacity: u32,
    reserved: u32,
    logical: u64,
    physical: u64,
    extent_length: u64,
    extent_reserved: [u64; 2],
    extent_flags: u32,
    extent_padding: [u32; 3],
}

impl Disk {
    /// Damages the sector with this byte of a file below [`Disk::path`], and drops the file from the page cache. Pages
    /// that a process has mapped stay there.
    pub fn damage(&self, path: &Path, offset: u64, fault: SectorFault) -> io::Result<()> {
        let context = format!("damaging byte {offset} of `{}`", path.display());
        self.damage_file(path, offset, fault).map_err(|error| with_context(&error, &context))
    }

    /// Returns the number of unreadable sectors that have not been written since.
    pub fn unreadable_sectors(&self) -> usize {
        self.flash.as_ref().map_or(0, |flash| flash.unreadable().len())
    }

    fn damage_file(&self, path: &Path, offset: u64, fault: SectorFault) -> io::Result<()> {
        let file = File::open(path)?;
        if file.metadata()?.dev() != self.open()?.metadata()?.dev() {
            return Err(io::Error::other("the file is on another disk"));
        }
        file.sync_all()?;
        let position = locate(&file, offset)?;
        let image = File::options().read(true).write(true).open(&self.image)?;
        match fault {
            SectorFault::Flipped => {
                let mut byte = [0];
                image.read_exact_at(&mut byte, position)?;
                image.write_all_at(&[byte[0] ^ 1], position)?;
            }
            SectorFault::Zeroed => image.write_all_at(&[0; BLOCK_BYTES as usize], position - position % BLOCK_BYTES)?,
            SectorFault::Unreadable => {
                let flash = self.flash.as_ref().ok_or_else(|| io::Error::other("it needs `Disk::create_flash`"))?;
                flash.unreadable().insert(position / BLOCK_BYTES);
            }
        }
        // SAFETY: posix_fadvise(2) takes an open descriptor and integers.
        match unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) } {
            0 => Ok(()),
            code => Err(io::Error::from_raw_os_error(code)),
        }
    }
}

/// Returns the position of a file's byte in the image.
fn locate(file: &File, offset: u64) -> io::Result<u64> {
    let mut mapping = Mapping { start: offset, length: 1, capacity: 1, ..Mapping::default() };
    // SAFETY: the request fills the structure, which has room for the one extent that it asks for.
    if unsafe { libc::ioctl(file.as_raw_fd(), FIEMAP, &raw mut mapping) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if mapping.mapped == 0 || mapping.extent_flags & NOT_STORED != 0 || offset >= file.metadata()?.len() {
        return Err(io::Error::other("the file has no data there"));
    }
    Ok(mapping.physical + offset - mapping.logical)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use super::super::SIZE_MIB_MIN;
    use super::*;
    use crate::{FileSystem, Namespace};

    #[test]
    fn damage_leaves_no_trace_and_lasts_until_the_sector_is_written() {
        if let Err(missing) = Namespace::check_support().and_then(|()| Disk::check_flash_support()) {
            return missing.skip();
        }
        let dir = std::env::temp_dir().join(format!("dhow-sector-test-{}", std::process::id()));
        for file_system in [FileSystem::Ext4, FileSystem::Xfs] {
            let namespace = Arc::new(Namespace::with_mounts().unwrap());
            let disk = Disk::create_flash(namespace, &dir.join("disk"), file_system, SIZE_MIB_MIN).unwrap();
            let path = disk.path().join("file");
            let mut expected = vec![7; 3 * 4096];
            fs::write(&path, &expected).unwrap();
            let times = || fs::metadata(&path).map(|it| (it.modified().unwrap(), it.ctime(), it.ctime_nsec())).unwrap();
            let before = times();

            disk.damage(&path, 5, SectorFault::Flipped).unwrap();
            disk.damage(&path, 9000, SectorFault::Zeroed).unwrap();
            expected[5] = 6;
            expected[8192..].fill(0);
            assert!(fs::read(&path).unwrap() == expected);
            assert!(disk.damage(&path, 3 * 4096, SectorFault::Flipped).is_err());
            assert!(disk.damage(&disk.image, 0, SectorFault::Flipped).is_err());

            disk.damage(&path, 4096, SectorFault::Unreadable).unwrap();
            assert_eq!(fs::read(&path).unwrap_err().raw_os_error(), Some(libc::EIO));
            let remount = || disk.cut_power().and_then(|()| disk.unmount()).and_then(|()| disk.mount()).unwrap();
            remount();
            assert_eq!(fs::read(&path).unwrap_err().raw_os_error(), Some(libc::EIO));
            assert_eq!(times(), before);

            let file = File::options().write(true).open(&path).unwrap();
            file.write_all_at(&[7; 4096], 4096).and_then(|()| file.sync_all()).unwrap();
            drop(file);
            remount();
            assert!(fs::read(&path).unwrap() == expected);
            assert_eq!(disk.unreadable_sectors(), 0);
        }
        fs::remove_dir_all(dir).unwrap();
    }
}
