//! File systems in image files, which can fill up, lose their power and have bad sectors.

mod flash;
mod sectors;

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use flash::Flash;
pub use sectors::SectorFault;

use crate::process::with_context;
use crate::{Capability, Missing, Namespace, output, require_programs};

/// The request that shuts ext4 or XFS down, and its flag that leaves the journal unwritten.
const SHUTDOWN: libc::Ioctl = 0x8004_587d_u32 as libc::Ioctl;
const NO_LOG_FLUSH: u32 = 2;

/// The smallest size of XFS.
const SIZE_MIB_MIN: u64 = 300;
const BLOCK_BYTES: u64 = 4096;
const FILLER: &str = ".filler";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
}

/// The bytes of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    pub capacity: u64,
    pub available: u64,
}

/// A sparse image that is mounted in one namespace only. Its loop device is released with that mount.
#[derive(Debug)]
pub struct Disk {
    namespace: Arc<Namespace>,
    image: PathBuf,
    mount_point: PathBuf,
    file_system: FileSystem,
    size_mib: u64,
    flash: Option<Flash>,
}

impl Disk {
    /// Checks that this machine can mount both file systems. It needs [`Namespace::check_support`].
    pub fn check_support() -> Result<(), Missing> {
        Self::probe(Capability::DiskImages, |namespace, path| {
            Self::create(namespace.clone(), &path.join("ext4"), FileSystem::Ext4, SIZE_MIB_MIN)?;
            Self::create(namespace, &path.join("xfs"), FileSystem::Xfs, SIZE_MIB_MIN)
        })
    }

    /// Checks the same, and that sectors can be unreadable.
    pub fn check_flash_support() -> Result<(), Missing> {
        Self::check_support()?;
        Self::probe(Capability::Fuse, |namespace, path| {
            Self::create_flash(namespace, &path.join("flash"), FileSystem::Ext4, SIZE_MIB_MIN)
        })
    }

    fn probe(
        capability: Capability,
        create: impl FnOnce(Arc<Namespace>, &Path) -> io::Result<Self>,
    ) -> Result<(), Missing> {
        require_programs(&["mount", "umount", "mkfs.ext4", "mkfs.xfs"])?;
        let namespace = Namespace::with_mounts().map_err(|_| Missing::Capability(capability))?;
        // The tests of one process may probe at the same time.
        let dir = std::env::temp_dir().join(format!("dhow-disk-{}", namespace.pid()));
        let mounted = create(Arc::new(namespace), &dir).map(drop);
        let _removed = fs::remove_dir_all(dir);
        mounted.map_err(|_| Missing::Capability(capability))
    }

    /// Creates `MOUNT_POINT.img`, and mounts it in a namespace [with mounts](Namespace::with_mounts).
    pub fn create(
        namespace: Arc<Namespace>,
        mount_point: &Path,
        file_system: FileSystem,
        mib: u64,
    ) -> io::Result<Self> {
        let disk = Self::formatted(namespace, mount_point, file_system, mib)?;
        disk.mount().map(|()| disk)
    }

    /// Creates a disk whose sectors can also be [unreadable](SectorFault::Unreadable). It is slower.
    pub fn create_flash(
        namespace: Arc<Namespace>,
        mount_point: &Path,
        file_system: FileSystem,
        mib: u64,
    ) -> io::Result<Self> {
        let mut disk = Self::formatted(namespace, mount_point, file_system, mib)?;
        disk.flash = Some(Flash::mount(&disk.namespace, &disk.image)?);
        disk.mount().map(|()| disk)
    }

    fn formatted(namespace: Arc<Namespace>, path: &Path, file_system: FileSystem, size_mib: u64) -> io::Result<Self> {
        assert!(namespace.has_mounts(), "a disk is mounted only in a private namespace");
        fs::create_dir_all(path)?;
        let mount_point = path.canonicalize()?;
        let image = mount_point.with_extension("img");
        let disk = Self { namespace, image, mount_point, file_system, size_mib, flash: None };
        disk.format().map(|()| disk)
    }

    /// Returns the path of the file system inside its namespace.
    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Returns the path by which other namespaces reach the file system.
    pub fn path(&self) -> PathBuf {
        let mut path = std::ffi::OsString::from(format!("/proc/{}/root", self.namespace.pid()));
        path.push(&self.mount_point);
        path.into()
    }

    /// Returns the words of a command that give another one this disk at its mount point, but leave it its network.
    pub fn wrapper(&self) -> [String; 4] {
        ["nsenter", "--mount", "--target", &self.namespace.pid().to_string()].map(str::to_owned)
    }

    /// Replaces an unmounted disk by an empty one.
    pub fn format(&self) -> io::Result<()> {
        match &self.flash {
            Some(flash) => flash.unreadable().clear(),
            None => drop(fs::remove_file(&self.image)),
        }
        File::create(&self.image)?.set_len(self.size_mib << 20)?;
        let (program, flags) = match self.file_system {
            FileSystem::Ext4 => ("mkfs.ext4", ["-q", "-b4096", "-m0", "-Elazy_journal_init"].as_slice()),
            FileSystem::Xfs => ("mkfs.xfs", ["-q"].as_slice()),
        };
        output(Command::new(program).args(flags).arg(&self.image), "").map(drop)
    }

    /// Mounts the disk, which replays its journal.
    pub fn mount(&self) -> io::Result<()> {
        // Initializing inode tables in the background would commit the journal.
        let options = if self.file_system == FileSystem::Ext4 { "loop,noinit_itable" } else { "loop" };
        let mut mount = self.namespace.command("mount");
        mount.args(["--no-mtab", "-o", options]).args([&self.image, &self.mount_point]);
        output(&mut mount, "").map(drop).map_err(|error| with_context(&error, "mounting a disk"))
    }

    pub fn unmount(&self) -> io::Result<()> {
        let mut umount = self.namespace.command("umount");
        let unmounted = output(umount.arg("--no-mtab").arg(&self.mount_point), "");
        unmounted.map(drop).map_err(|error| with_context(&error, "unmounting a disk"))
    }

    /// Discards all writes that have not been synced, and fails all later ones until the disk is mounted again. It
    /// does not model torn sectors or a drive's own cache.
    pub fn cut_power(&self) -> io::Result<()> {
        let root = self.open()?;
        // SAFETY: the request reads one 32-bit flag from the pointer.
        match unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &NO_LOG_FLUSH) } {
            0 => Ok(()),
            _ => Err(with_context(&io::Error::last_os_error(), "shutting a file system down")),
        }
    }

    /// Takes all free space but `spared` bytes, without using any on the real disk.
    pub fn fill(&self, spared: u64) -> io::Result<()> {
        let mut step = self.space()?.available.saturating_sub(spared);
        let filler = File::options().create(true).append(true).open(self.path().join(FILLER))?;
        while step >= BLOCK_BYTES {
            let (end, length) = (filler.metadata()?.len(), step - step % BLOCK_BYTES);
            // SAFETY: fallocate(2) takes an open descriptor and integers.
            if unsafe { libc::fallocate(filler.as_raw_fd(), 0, end.cast_signed(), length.cast_signed()) } != 0 {
                let error = io::Error::last_os_error();
                if error.kind() != io::ErrorKind::StorageFull {
                    return Err(with_context(&error, "filling a disk"));
                }
                step /= 2;
            }
            step = step.min(self.space()?.available.saturating_sub(spared));
        }
        Ok(())
    }

    /// Undoes [`Disk::fill`], so that a power cut cannot fill the disk again.
    pub fn free(&self) -> io::Result<()> {
        match fs::remove_file(self.path().join(FILLER)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| self.open()?.sync_all()),
        }
    }

    pub fn space(&self) -> io::Result<Space> {
        let root = self.open()?;
        // SAFETY: the structure consists of integers, and fstatvfs(3) fills it for an open descriptor.
        let (status, space) = unsafe {
            let mut space: libc::statvfs = std::mem::zeroed();
            (libc::fstatvfs(root.as_raw_fd(), &raw mut space), space)
        };
        let (capacity, available) = (space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize);
        if status == 0 { Ok(Space { capacity, available }) } else { Err(io::Error::last_os_error()) }
    }

    /// Opens the mount point if the image is mounted there. Otherwise a fault would hit the real machine's disk.
    fn open(&self) -> io::Result<File> {
        let root = File::open(self.path())?;
        let device = root.metadata()?.dev();
        let backing = format!("/sys/dev/block/{}:{}/loop/backing_file", libc::major(device), libc::minor(device));
        if fs::read_to_string(backing).is_ok_and(|file| Path::new(file.trim_end_matches('\n')) == self.image) {
            return Ok(root);
        }
        Err(io::Error::other(format!("`{}` is not mounted", self.image.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_cut_loses_only_unsynced_writes_and_a_fault_needs_the_image() {
        if let Err(missing) = Namespace::check_support().and_then(|()| Disk::check_support()) {
            return missing.skip();
        }
        let dir = std::env::temp_dir().join(format!("dhow-disk-test-{}", std::process::id()));
        for file_system in [FileSystem::Ext4, FileSystem::Xfs] {
            let namespace = Arc::new(Namespace::with_mounts().unwrap());
            let disk = Disk::create(namespace, &dir.join("disk"), file_system, SIZE_MIB_MIN).unwrap();
            let file = |name: &str| disk.path().join(name);
            fs::write(file("synced"), "kept").unwrap();
            File::open(file("synced")).unwrap().sync_all().unwrap();
            fs::write(file("unsynced"), "lost").unwrap();
            disk.cut_power().unwrap();
            disk.unmount().unwrap();
            assert!(disk.open().is_err());
            disk.mount().unwrap();
            assert_eq!(fs::read_to_string(file("synced")).unwrap(), "kept");
            assert_eq!(fs::read_to_string(file("unsynced")).unwrap_or_default(), "", "{file_system:?}");

            disk.fill(8 << 20).unwrap();
            assert_eq!(disk.space().unwrap().available.div_ceil(1 << 20), 8);
            disk.fill(0).unwrap();
            assert_eq!(fs::write(file("more"), vec![1; 1 << 20]).unwrap_err().kind(), io::ErrorKind::StorageFull);
            File::open(file(FILLER)).unwrap().sync_all().unwrap();
            disk.free().unwrap();
            disk.cut_power().and_then(|()| disk.unmount()).and_then(|()| disk.mount()).unwrap();
            crate::wait_until("free space", || fs::write(file("more"), vec![1; 1 << 20]).is_ok());
        }
        fs::remove_dir_all(dir).unwrap();
    }
}
