//! The status of files and descriptors, in the types of preview 1.

use wasmtime_wasi::p1::types::{Errno, Fd, Fdflags, Fdstat, Filestat, Filetype, Fstflags, Lookupflags, Rights};
use wasmtime_wasi::p2::bindings::clocks::wall_clock::Datetime;
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorFlags, DescriptorStat, DescriptorType, HostDescriptor, MetadataHashValue, NewTimestamp,
};

use super::Result;
use crate::descriptors::Entry;
use crate::guest::Guest;
use crate::socket::posix::Protocol;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// Rights describe what a kind of descriptor supports; libc derives the rights that it requests from them. What a guest
/// may do is decided by its mounts.
const COMMON_RIGHTS: Rights = Rights::FD_FILESTAT_GET.union(Rights::FD_FILESTAT_SET_TIMES);
const FILE_RIGHTS: Rights = COMMON_RIGHTS
    .union(Rights::FD_ADVISE)
    .union(Rights::FD_ALLOCATE)
    .union(Rights::FD_DATASYNC)
    .union(Rights::FD_FDSTAT_SET_FLAGS)
    .union(Rights::FD_FILESTAT_SET_SIZE)
    .union(Rights::FD_READ)
    .union(Rights::FD_SEEK)
    .union(Rights::FD_SYNC)
    .union(Rights::FD_TELL)
    .union(Rights::FD_WRITE)
    .union(Rights::POLL_FD_READWRITE);
/// All others, except those for sockets, and the one to truncate by path: a program that finds it expects to be able
/// to give it up.
const DIRECTORY_RIGHTS: Rights = Rights::all()
    .difference(FILE_RIGHTS)
    .difference(Rights::SOCK_ACCEPT.union(Rights::SOCK_SHUTDOWN).union(Rights::PATH_FILESTAT_SET_SIZE))
    .union(COMMON_RIGHTS);
const SOCKET_RIGHTS: Rights = Rights::FD_FDSTAT_SET_FLAGS
    .union(Rights::FD_FILESTAT_GET)
    .union(Rights::FD_READ)
    .union(Rights::FD_WRITE)
    .union(Rights::POLL_FD_READWRITE)
    .union(Rights::SOCK_ACCEPT)
    .union(Rights::SOCK_SHUTDOWN);

impl Guest {
    pub(super) async fn descriptor_status(&mut self, fd: Fd) -> Result<Fdstat> {
        let status = |fs_filetype, fs_flags, rights| Fdstat {
            fs_filetype,
            fs_flags,
            fs_rights_base: rights,
            fs_rights_inheriting: rights,
        };
        Ok(match self.entry(fd)? {
            Entry::Input { is_terminal, is_blocking, .. } => {
                status(stream_type(*is_terminal), stream_flags(*is_blocking), Rights::FD_READ)
            }
            Entry::Socket(socket) => {
                status(socket_type(socket.protocol), stream_flags(socket.is_blocking), SOCKET_RIGHTS)
            }
            Entry::Serial(port) => {
                status(Filetype::CharacterDevice, stream_flags(port.is_blocking), Rights::FD_READ | Rights::FD_WRITE)
            }
            Entry::Output { is_terminal, .. } => status(stream_type(*is_terminal), Fdflags::empty(), Rights::FD_WRITE),
            Entry::Directory(_) => Fdstat {
                fs_rights_inheriting: DIRECTORY_RIGHTS | FILE_RIGHTS,
                ..status(Filetype::Directory, Fdflags::empty(), DIRECTORY_RIGHTS)
            },
            Entry::File(file) => {
                let handle = file.handle;
                let flags = file.flags;
                let mut files = self.guarded_files();
                let mode = files.get_flags(handle.borrow()).await?;
                let mut rights = FILE_RIGHTS;
                rights.set(Rights::FD_READ, mode.contains(DescriptorFlags::READ));
                rights.set(Rights::FD_WRITE, mode.contains(DescriptorFlags::WRITE));
                status(filetype(files.get_type(handle.borrow()).await?), flags, rights)
            }
        })
    }

    pub(super) async fn file_status(&mut self, fd: Fd) -> Result<Filestat> {
        let handle = match self.entry(fd)? {
            Entry::Input { .. } | Entry::Output { .. } | Entry::Socket(_) | Entry::Serial(_) => {
                return Ok(only_type(self.descriptor_status(fd).await?.fs_filetype));
            }
            Entry::File(file) => file.handle,
            Entry::Directory(directory) => directory.handle,
        };
        filestat(self.guarded_files().status(&handle.borrow()).await?)
    }

    pub(super) async fn path_status(&mut self, base: Fd, lookup: Lookupflags, path: String) -> Result<Filestat> {
        if self.serial_at(base, &path)?.is_some() {
            return Ok(only_type(Filetype::CharacterDevice));
        }
        let base = self.directory(base)?.handle;
        filestat(self.guarded_files().status_at(&base.borrow(), lookup.into(), path).await?)
    }
}

fn only_type(filetype: Filetype) -> Filestat {
    Filestat { dev: 0, ino: 0, filetype, nlink: 0, size: 0, atim: 0, mtim: 0, ctim: 0 }
}

/// The hash covers device and inode, so it serves as the inode number of a single device.
fn filestat((stat, hash): (DescriptorStat, MetadataHashValue)) -> Result<Filestat> {
    let nanos = |time: Option<Datetime>| time.map_or(Ok(0), u64::try_from);
    Ok(Filestat {
        dev: 1,
        ino: hash.lower,
        filetype: filetype(stat.type_),
        nlink: stat.link_count,
        size: stat.size,
        atim: nanos(stat.data_access_timestamp)?,
        mtim: nanos(stat.data_modification_timestamp)?,
        ctim: nanos(stat.status_change_timestamp)?,
    })
}

pub(super) fn filetype(kind: DescriptorType) -> Filetype {
    // Only sockets have no conversion.
    kind.try_into().unwrap_or(Filetype::SocketStream)
}

/// `isatty` is true for a character device that cannot seek.
fn stream_type(is_terminal: bool) -> Filetype {
    if is_terminal { Filetype::CharacterDevice } else { Filetype::Unknown }
}

fn socket_type(protocol: Protocol) -> Filetype {
    if protocol == Protocol::Tcp { Filetype::SocketStream } else { Filetype::SocketDgram }
}

fn stream_flags(is_blocking: bool) -> Fdflags {
    if is_blocking { Fdflags::empty() } else { Fdflags::NONBLOCK }
}

/// The new access time and modification time.
pub(super) fn new_times([accessed, modified]: [u64; 2], flags: Fstflags) -> Result<[NewTimestamp; 2]> {
    let time = |nanos: u64, given, now| match (flags.contains(given), flags.contains(now)) {
        (false, false) => Ok(NewTimestamp::NoChange),
        (false, true) => Ok(NewTimestamp::Now),
        (true, false) => Ok(NewTimestamp::Timestamp(Datetime {
            seconds: nanos / NANOS_PER_SECOND,
            nanoseconds: (nanos % NANOS_PER_SECOND) as u32,
        })),
        (true, true) => Err(Errno::Inval),
    };
    Ok([time(accessed, Fstflags::ATIM, Fstflags::ATIM_NOW)?, time(modified, Fstflags::MTIM, Fstflags::MTIM_NOW)?])
}
