//! Serves a disk's image through FUSE, so that sectors below its loop device can be unreadable.
//!
//! The device mapper's `dust` target does the same, but small kernels lack it. The layouts are those of
//! `linux/fuse.h`, in version 7.22.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, RawFd};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use super::BLOCK_BYTES;
use crate::Namespace;
use crate::process::with_context;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

const REQUEST_HEADER_BYTES: usize = 40;
const REPLY_HEADER_BYTES: usize = 16;
/// The arguments of a write, which its data follows.
const WRITE_HEADER_BYTES: usize = 40;
const WRITE_BYTES_MAX: u32 = 128 << 10;
/// The flag of an open file without a page cache, which would hide a bad sector.
const DIRECT_IO: u32 = 1;

/// An image whose sectors can be unreadable until they are written. Its thread ends with the mount.
#[derive(Clone, Debug, Default)]
pub(super) struct Flash {
    unreadable: Arc<Mutex<BTreeSet<u64>>>,
}

impl Flash {
    /// Mounts itself over the image in a namespace. Other namespaces still see the plain file.
    pub(super) fn mount(namespace: &Namespace, path: &Path) -> io::Result<Self> {
        let open = |path: &Path| File::options().read(true).write(true).open(path);
        let image = open(path)?;
        let device = open(Path::new("/dev/fuse")).map_err(|error| with_context(&error, "opening `/dev/fuse`"))?;
        let mut mount = namespace.command("mount");
        mount.args(["--no-mtab", "--internal-only", "--no-canonicalize", "--types", "fuse", "--options"]);
        mount.args(["fd=0,rootmode=100000,user_id=0,group_id=0", "flash"]).arg(path);
        let mounted = mount.stdin(device.try_clone()?).output()?;
        if !mounted.status.success() {
            return Err(io::Error::other(format!("mounting FUSE: {}", String::from_utf8_lossy(&mounted.stderr))));
        }

        let flash = Self::default();
        let server = flash.clone();
        let descriptors = [device.as_raw_fd(), image.as_raw_fd()];
        let (sender, started) = mpsc::sync_channel(1);
        std::thread::spawn(move || match keep_only(descriptors) {
            Ok([device, image]) => {
                let _received = sender.send(Ok(()));
                server.serve(&device, &image);
            }
            Err(error) => drop(sender.send(Err(error))),
        });
        started.recv().map_err(io::Error::other)?.map(|()| flash)
    }

    /// Returns the numbers of the unreadable sectors.
    pub(super) fn unreadable(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.unreadable.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut device: &File, image: &File) {
        let mut buffer = vec![0; 2 * WRITE_BYTES_MAX as usize];
        loop {
            let request = match device.read(&mut buffer) {
                Ok(length) => &buffer[..length],
                Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::ENOENT)) => continue,
                Err(_unmounted) => return,
            };
            let opcode = u32::from_ne_bytes(field(request, 4));
            if matches!(opcode, FORGET | BATCH_FORGET | INTERRUPT) {
                continue;
            }
            let (status, body) = match self.answer(image, opcode, &request[REQUEST_HEADER_BYTES..]) {
                Ok(body) => (0, body),
                Err(error) => (-error.raw_os_error().unwrap_or(libc::EIO), Vec::new()),
            };
            let length = (REPLY_HEADER_BYTES + body.len()) as u32;
            let reply = [&length.to_ne_bytes()[..], &status.to_ne_bytes(), &field::<8>(request, 8), &body].concat();
            // The caller may have been killed meanwhile.
            let _delivered = device.write(&reply);
        }
    }

    fn answer(&self, image: &File, opcode: u32, arguments: &[u8]) -> io::Result<Vec<u8>> {
        match opcode {
            INIT => Ok(words(&[7, 22, 0, 0, 0, WRITE_BYTES_MAX])),
            GETATTR => {
                let valid_for = words(&[0; 4]);
                let inode_size_and_times = [1, image.metadata()?.len(), 0, 0, 0, 0].map(u64::to_ne_bytes).concat();
                let mode_and_links = words(&[0, 0, 0, libc::S_IFREG | 0o600, 1, 0, 0, 0, 0, 0]);
                Ok([valid_for, inode_size_and_times, mode_and_links].concat())
            }
            OPEN => Ok(words(&[0, 0, DIRECT_IO, 0])),
            READ | WRITE => {
                let offset = u64::from_ne_bytes(field(arguments, 8));
                let length = u32::from_ne_bytes(field(arguments, 16));
                let sectors = offset / BLOCK_BYTES..(offset + u64::from(length)).div_ceil(BLOCK_BYTES);
                if opcode == WRITE {
                    image.write_all_at(&arguments[WRITE_HEADER_BYTES..], offset)?;
                    self.unreadable().retain(|sector| !sectors.contains(sector));
                    return Ok(words(&[length, 0]));
                }
                if self.unreadable().range(sectors).next().is_some() {
                    return Err(io::Error::from_raw_os_error(libc::EIO));
                }
                let mut bytes = vec![0; length as usize];
                let count = image.read_at(&mut bytes, offset)?;
                bytes.truncate(count);
                Ok(bytes)
            }
            FSYNC => image.sync_data().map(|()| Vec::new()),
            RELEASE => Ok(Vec::new()),
            _ => Err(io::Error::from_raw_os_error(libc::ENOSYS)),
        }
    }
}

/// Gives this thread a table of descriptors of its own, with only these two. If the process is killed, the device then
/// closes at once. In the shared table, a thread that waits for the disk would keep it open forever.
fn keep_only(descriptors: [RawFd; 2]) -> io::Result<[File; 2]> {
    let low = descriptors[0].min(descriptors[1]);
    let high = descriptors[0].max(descriptors[1]);
    let others = [(high + 1, RawFd::MAX), (0, low - 1), (low + 1, high - 1)];
    for (first, last) in others.into_iter().filter(|(first, last)| first <= last) {
        // SAFETY: close_range(2) takes integers, and the flag confines it to this thread, which uses no other file.
        if unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) } != 0 {
            return Err(with_context(&io::Error::last_os_error(), "closing descriptors"));
        }
    }
    // SAFETY: they are open, and nothing else owns them in the new table.
    Ok(descriptors.map(|descriptor| unsafe { File::from_raw_fd(descriptor) }))
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> [u8; N] {
    *bytes[offset..].first_chunk().expect("the kernel sends whole requests")
}

fn words(values: &[u32]) -> Vec<u8> {
    values.iter().flat_map(|value| value.to_ne_bytes()).collect()
}
