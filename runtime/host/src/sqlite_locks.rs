//! SQLite's locking protocol, for the node's SQLite and that of programs.
//!
//! Locks are on the bytes that SQLite itself uses, so the `sqlite3` command cooperates with them. They belong to the
//! open file and not to the process, so they also work between the Pods of a node, and end when the file is closed.

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

// The values of `SQLITE_LOCK_*`.
pub(crate) const NONE: c_int = 0;
pub(crate) const SHARED: c_int = 1;
pub(crate) const RESERVED: c_int = 2;
const PENDING: c_int = 3;
pub(crate) const EXCLUSIVE: c_int = 4;

/// A start and a length.
pub(crate) type Range = (libc::off_t, libc::off_t);
const PENDING_BYTE: Range = (0x4000_0000, 1);
const RESERVED_BYTE: Range = (0x4000_0001, 1);
const SHARED_BYTES: Range = (0x4000_0002, 510);
const WRITER_BYTES: Range = (0x4000_0000, 2);
const ALL_BYTES: Range = (0x4000_0000, 512);
/// Not part of SQLite's protocol.
const OPEN_BYTE: Range = (0x4000_0200, 1);

/// Raises a lock, and returns the level that was reached.
pub fn raise(file: &File, held: c_int, wanted: c_int) -> io::Result<c_int> {
    Ok(match wanted {
        // A writer that waits holds the pending byte, which keeps new readers out. Testing it is enough: a writer
        // that takes it just afterward waits for this reader like for an earlier one.
        SHARED if is_free(file, libc::F_RDLCK, PENDING_BYTE)? && try_lock(file, libc::F_RDLCK, SHARED_BYTES)? => wanted,
        RESERVED if try_lock(file, libc::F_WRLCK, RESERVED_BYTE)? => wanted,
        SHARED | RESERVED => held,
        _ if !try_lock(file, libc::F_WRLCK, PENDING_BYTE)? => held,
        _ if !try_lock(file, libc::F_WRLCK, SHARED_BYTES)? => PENDING,
        _ => wanted,
    })
}

/// Lowers a lock to a shared one, or to none.
pub fn lower(file: &File, level: c_int) -> io::Result<()> {
    if level == SHARED {
        try_lock(file, libc::F_RDLCK, SHARED_BYTES)?;
    }
    try_lock(file, libc::F_UNLCK, if level == SHARED { WRITER_BYTES } else { ALL_BYTES }).map(drop)
}

/// Tells whether another connection is writing.
pub fn is_reserved(file: &File) -> io::Result<bool> {
    Ok(!is_free(file, libc::F_RDLCK, RESERVED_BYTE)?)
}

/// Takes an exclusive lock, if no connection holds any.
pub fn try_exclude(file: &File) -> io::Result<bool> {
    try_lock(file, libc::F_WRLCK, ALL_BYTES)
}

/// Takes a lock that keeps all writers out, which is the most that a read-only descriptor can take.
pub(crate) fn try_exclude_writers(file: &File) -> io::Result<bool> {
    try_lock(file, libc::F_RDLCK, ALL_BYTES)
}

pub(crate) fn mark_open(file: &File) -> io::Result<bool> {
    try_lock(file, libc::F_RDLCK, OPEN_BYTE)
}

/// Tells whether Python's own SQLite has the database open. Its connection could not write after a move.
pub fn is_open_in_program(file: &File) -> io::Result<bool> {
    Ok(!is_free(file, libc::F_WRLCK, OPEN_BYTE)?)
}

/// Whether no other connection holds a lock that conflicts with this one.
pub(crate) fn is_free(file: &File, kind: c_int, range: Range) -> io::Result<bool> {
    Ok(fcntl(file, libc::F_OFD_GETLK, kind, range)? == libc::F_UNLCK)
}

pub(crate) fn try_lock(file: &File, kind: c_int, range: Range) -> io::Result<bool> {
    match fcntl(file, libc::F_OFD_SETLK, kind, range) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EACCES)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Returns the kind of lock that the kernel reports.
// `errno` is thread-local, so this must not be inlined into a function that suspends.
#[inline(never)]
fn fcntl(file: &File, command: c_int, kind: c_int, (start, len): Range) -> io::Result<c_int> {
    // SAFETY: zero is valid for every field.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_whence, lock.l_start, lock.l_len) = (kind as _, libc::SEEK_SET as _, start, len);
    // SAFETY: both commands take a pointer to a `flock`.
    match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(lock.l_type.into()),
    }
}
