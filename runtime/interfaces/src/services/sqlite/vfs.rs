//! Registers the allocator and the file system with SQLite, and translates its calls to [`OpenFile`].
//!
//! The file system has three names: the database, its rollback journal, and in a claim its [write-ahead log](super::wal).

use std::ffi::{CStr, c_char, c_int, c_void};
use std::io;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;
use std::sync::atomic::{Ordering, fence};
use std::time::Duration;

use rusqlite::ffi::{self, SQLITE_OK, sqlite3_file, sqlite3_vfs};
use rustix::fs::OFlags;

use super::file::{DATABASE, JOURNAL, OpenFile, WAL};
use super::task::{Context, current};
use super::wal::LogFile;
use super::{Error, heap};

pub(super) const NAME: &CStr = c"dhow";

/// The structure that SQLite allocates for an open file.
#[repr(C)]
struct Slot<F> {
    methods: *const ffi::sqlite3_io_methods,
    file: F,
}

static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close::<OpenFile>),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(unlock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: None,
    xDeviceCharacteristics: Some(device_characteristics),
    xShmMap: None,
    xShmLock: None,
    xShmBarrier: None,
    xShmUnmap: None,
    xFetch: None,
    xUnfetch: None,
};

/// For a database in a claim. SQLite offers WAL mode only with shared memory.
static METHODS_WITH_INDEX: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 2,
    xShmMap: Some(map_index),
    xShmLock: Some(lock_index),
    xShmBarrier: Some(barrier),
    xShmUnmap: Some(unmap_index),
    ..METHODS
};

static LOG_METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    xClose: Some(close::<LogFile>),
    xRead: Some(read_log),
    xWrite: Some(write_log),
    xTruncate: Some(truncate_log),
    xSync: Some(sync_log),
    xFileSize: Some(log_size),
    xLock: None,
    xUnlock: None,
    xCheckReservedLock: None,
    ..METHODS
};

/// Sets SQLite up, once for the process.
pub(super) fn initialize() -> Result<(), Error> {
    static READY: LazyLock<bool> = LazyLock::new(|| {
        let allocator = heap::METHODS;
        // SAFETY: SQLite copies the allocator, and the file system is leaked. Its clock and random source come from the
        // default file system, which ignores the `sqlite3_vfs` that it is passed.
        unsafe {
            // Without the statistics, SQLite holds no mutex while it allocates. Its first pages are allocated one by one,
            // because a block for all of them would make every statement expensive.
            let configured = ffi::sqlite3_config(ffi::SQLITE_CONFIG_MEMSTATUS, 0) == SQLITE_OK
                && ffi::sqlite3_config(ffi::SQLITE_CONFIG_PAGECACHE, null_mut::<c_void>(), 0, 0) == SQLITE_OK
                && ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const allocator) == SQLITE_OK;
            let Some(default) = ffi::sqlite3_vfs_find(null()).as_ref().filter(|_| configured) else { return false };
            let vfs = sqlite3_vfs {
                iVersion: 2,
                szOsFile: size_of::<Slot<OpenFile>>().max(size_of::<Slot<LogFile>>()) as c_int,
                pNext: null_mut(),
                zName: NAME.as_ptr(),
                xOpen: Some(open),
                xDelete: Some(delete),
                xAccess: Some(access),
                xFullPathname: Some(full_pathname),
                xSleep: Some(sleep),
                xGetLastError: None,
                ..*default
            };
            ffi::sqlite3_vfs_register(Box::leak(Box::new(vfs)), 0) == SQLITE_OK
        }
    });
    let in_use = || Error::Io("SQLite cannot be sandboxed: the program that embeds the node used it first".to_owned());
    READY.then_some(()).ok_or_else(in_use)
}

/// Runs a callback in the current context, and turns its error into `failure`.
fn call(failure: c_int, work: impl FnOnce(&Context) -> io::Result<c_int>) -> c_int {
    let Some(context) = current() else { return failure };
    work(context).unwrap_or_else(|error| {
        context.explain(error.to_string());
        if error.kind() == io::ErrorKind::StorageFull { ffi::SQLITE_FULL } else { failure }
    })
}

/// One of the three names, unless SQLite asks for another, such as one that it read from a crafted journal.
unsafe fn known(name: *const c_char) -> Option<&'static CStr> {
    // SAFETY: SQLite passes a C string or null.
    let name = (!name.is_null()).then(|| unsafe { CStr::from_ptr(name) })?;
    [DATABASE, JOURNAL, WAL].into_iter().find(|known| *known == name)
}

unsafe fn file<'a>(slot: *mut sqlite3_file) -> &'a mut OpenFile {
    // SAFETY: SQLite calls `METHODS` only with a slot that `open` has filled.
    unsafe { &mut (*slot.cast::<Slot<OpenFile>>()).file }
}

unsafe fn log<'a>(slot: *mut sqlite3_file) -> &'a mut LogFile {
    // SAFETY: the same for `LOG_METHODS`.
    unsafe { &mut (*slot.cast::<Slot<LogFile>>()).file }
}

unsafe extern "C" fn open(
    _: *mut sqlite3_vfs,
    name: *const c_char,
    slot: *mut sqlite3_file,
    flags: c_int,
    opened_with: *mut c_int,
) -> c_int {
    // SAFETY: the slot has `szOsFile` bytes, aligned to 8. Null methods tell SQLite that it is empty.
    unsafe {
        (*slot).pMethods = null();
        call(ffi::SQLITE_CANTOPEN, |context| {
            let kind = |kind| flags & kind != 0;
            let mut how = if kind(ffi::SQLITE_OPEN_READWRITE) { OFlags::RDWR } else { OFlags::RDONLY };
            how.set(OFlags::CREATE, kind(ffi::SQLITE_OPEN_CREATE));
            let open = |methods: &'static ffi::sqlite3_io_methods, name| {
                OpenFile::open(context, name, how)
                    .map(|file| slot.cast::<Slot<OpenFile>>().write(Slot { methods, file }))
            };
            match known(name) {
                Some(name) if name == DATABASE && kind(ffi::SQLITE_OPEN_MAIN_DB) => {
                    open(if context.directory.log.is_some() { &METHODS_WITH_INDEX } else { &METHODS }, name)?;
                }
                Some(name)
                    if name == JOURNAL && kind(ffi::SQLITE_OPEN_MAIN_JOURNAL) && !context.directory.is_logged() =>
                {
                    open(&METHODS, name)?;
                }
                Some(name) if name == WAL && kind(ffi::SQLITE_OPEN_WAL) => {
                    slot.cast::<Slot<LogFile>>().write(Slot { methods: &LOG_METHODS, file: LogFile::open(context)? });
                }
                _ => return Err(io::Error::other("only the database and its journal can be opened")),
            }
            if let Some(opened_with) = opened_with.as_mut() {
                *opened_with = flags;
            }
            Ok(SQLITE_OK)
        })
    }
}

unsafe extern "C" fn delete(_: *mut sqlite3_vfs, name: *const c_char, sync: c_int) -> c_int {
    // SAFETY: see `known`.
    if unsafe { known(name) } != Some(JOURNAL) {
        return ffi::SQLITE_IOERR_DELETE_NOENT;
    }
    call(ffi::SQLITE_IOERR_DELETE, |context| context.remove_journal(sync != 0).map(|()| SQLITE_OK))
}

unsafe extern "C" fn access(_: *mut sqlite3_vfs, name: *const c_char, _: c_int, exists: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_ACCESS, |context| unsafe {
        *exists = known(name).map_or(Ok(false), |name| context.exists(name))?.into();
        Ok(SQLITE_OK)
    })
}

unsafe extern "C" fn full_pathname(_: *mut sqlite3_vfs, name: *const c_char, _: c_int, full: *mut c_char) -> c_int {
    // SAFETY: the buffer has `mxPathname` bytes, which is far more than the name.
    unsafe {
        let Some(name) = known(name) else { return ffi::SQLITE_CANTOPEN };
        full.copy_from_nonoverlapping(name.as_ptr(), name.count_bytes() + 1);
    }
    SQLITE_OK
}

/// SQLite sleeps between its attempts to take a lock.
extern "C" fn sleep(_: *mut sqlite3_vfs, micros: c_int) -> c_int {
    let duration = Duration::from_micros(micros.unsigned_abs().into());
    current().inspect(|context| context.wait(async move { tokio::time::sleep(duration).await }));
    micros
}

unsafe extern "C" fn close<F>(slot: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once, with the methods of its type.
    unsafe { std::ptr::drop_in_place(slot.cast::<Slot<F>>()) };
    SQLITE_OK
}

/// Has `read` fill a buffer of `len` bytes, and return how many there were.
unsafe fn fill(buffer: *mut c_void, len: c_int, read: impl FnOnce(&Context, &mut [u8]) -> io::Result<usize>) -> c_int {
    // SAFETY: the buffer has `len` bytes. SQLite expects zeros where a read is short.
    call(ffi::SQLITE_IOERR_READ, |context| unsafe {
        buffer.cast::<u8>().write_bytes(0, len as usize);
        let buffer = std::slice::from_raw_parts_mut(buffer.cast(), len as usize);
        let is_whole = read(context, buffer)? == buffer.len();
        Ok(if is_whole { SQLITE_OK } else { ffi::SQLITE_IOERR_SHORT_READ })
    })
}

unsafe extern "C" fn read(slot: *mut sqlite3_file, buffer: *mut c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: see `fill` and `file`.
    unsafe { fill(buffer, len, |context, buffer| file(slot).read(context, buffer, offset as u64)) }
}

unsafe extern "C" fn write(slot: *mut sqlite3_file, bytes: *const c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: the buffer has `len` bytes.
    call(ffi::SQLITE_IOERR_WRITE, |context| unsafe {
        let bytes = std::slice::from_raw_parts(bytes.cast(), len as usize);
        file(slot).write(context, bytes, offset as u64).map(|()| SQLITE_OK)
    })
}

unsafe extern "C" fn truncate(slot: *mut sqlite3_file, len: i64) -> c_int {
    // SAFETY: see `file`.
    call(ffi::SQLITE_IOERR_TRUNCATE, |context| unsafe { file(slot) }.truncate(context, len as u64).map(|()| SQLITE_OK))
}

unsafe extern "C" fn sync(slot: *mut sqlite3_file, _: c_int) -> c_int {
    // SAFETY: see `file`.
    call(ffi::SQLITE_IOERR_FSYNC, |context| unsafe { file(slot) }.sync(context).map(|()| SQLITE_OK))
}

unsafe extern "C" fn file_size(slot: *mut sqlite3_file, len: *mut i64) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_FSTAT, |context| unsafe {
        *len = file(slot).len(context)?;
        Ok(SQLITE_OK)
    })
}

unsafe extern "C" fn lock(slot: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: see `file`.
    try_lock(|context| unsafe { file(slot) }.lock(context, level))
}

/// Has `take` try to take a lock.
fn try_lock(take: impl FnOnce(&Context) -> io::Result<bool>) -> c_int {
    call(ffi::SQLITE_IOERR_LOCK, |context| {
        Ok(if take(context)? {
            SQLITE_OK
        } else if context.checkpoint() {
            ffi::SQLITE_BUSY
        } else {
            // SQLite would try again after `SQLITE_BUSY`, for as long as the guest has told it to.
            context.explain("database is locked".to_owned());
            ffi::SQLITE_IOERR_LOCK
        })
    })
}

unsafe extern "C" fn unlock(slot: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: see `file`.
    call(ffi::SQLITE_IOERR_UNLOCK, |context| unsafe { file(slot) }.unlock(context, level).map(|()| SQLITE_OK))
}

unsafe extern "C" fn check_reserved_lock(slot: *mut sqlite3_file, is_reserved: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_CHECKRESERVEDLOCK, |context| unsafe {
        *is_reserved = file(slot).is_reserved(context)?.into();
        Ok(SQLITE_OK)
    })
}

extern "C" fn file_control(_: *mut sqlite3_file, operation: c_int, _: *mut c_void) -> c_int {
    match operation {
        // SQLite has finished with the journal, and still holds its lock.
        ffi::SQLITE_FCNTL_COMMIT_PHASETWO => {
            call(ffi::SQLITE_IOERR_FSYNC, |context| context.commit().map(|()| SQLITE_OK))
        }
        _ => ffi::SQLITE_NOTFOUND,
    }
}

extern "C" fn device_characteristics(_: *mut sqlite3_file) -> c_int {
    ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE
}

unsafe extern "C" fn map_index(
    _: *mut sqlite3_file,
    region: c_int,
    bytes: c_int,
    creates: c_int,
    address: *mut *mut c_void,
) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_SHMMAP, |context| unsafe {
        *address = null_mut();
        *address = context.wal_locks()?.map(region as usize, bytes as usize, creates != 0)?;
        Ok(SQLITE_OK)
    })
}

extern "C" fn lock_index(_: *mut sqlite3_file, first: c_int, count: c_int, flags: c_int) -> c_int {
    let slots = first as usize..(first + count) as usize;
    if flags & ffi::SQLITE_SHM_UNLOCK != 0 {
        return call(ffi::SQLITE_IOERR_SHMLOCK, |context| context.unlock_wal(slots).map(|()| SQLITE_OK));
    }
    try_lock(|context| context.lock_wal(slots, flags & ffi::SQLITE_SHM_EXCLUSIVE != 0))
}

extern "C" fn barrier(_: *mut sqlite3_file) {
    fence(Ordering::SeqCst);
}

/// The memory and the locks go with the connection's context.
extern "C" fn unmap_index(_: *mut sqlite3_file, _: c_int) -> c_int {
    SQLITE_OK
}

unsafe extern "C" fn read_log(slot: *mut sqlite3_file, buffer: *mut c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: see `fill` and `log`.
    unsafe { fill(buffer, len, |context, buffer| log(slot).read(context, buffer, offset as u64)) }
}

unsafe extern "C" fn write_log(slot: *mut sqlite3_file, bytes: *const c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: the buffer has `len` bytes.
    call(ffi::SQLITE_IOERR_WRITE, |context| unsafe {
        let bytes = std::slice::from_raw_parts(bytes.cast(), len as usize);
        log(slot).write(context, bytes, offset as u64).map(|()| SQLITE_OK)
    })
}

unsafe extern "C" fn truncate_log(slot: *mut sqlite3_file, len: i64) -> c_int {
    // SAFETY: see `log`.
    call(ffi::SQLITE_IOERR_TRUNCATE, |context| unsafe { log(slot) }.truncate(context, len as u64).map(|()| SQLITE_OK))
}

unsafe extern "C" fn sync_log(slot: *mut sqlite3_file, _: c_int) -> c_int {
    // SAFETY: see `log`.
    call(ffi::SQLITE_IOERR_FSYNC, |context| unsafe { log(slot) }.sync(context).map(|()| SQLITE_OK))
}

unsafe extern "C" fn log_size(slot: *mut sqlite3_file, len: *mut i64) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    unsafe { *len = log(slot).len() as i64 };
    SQLITE_OK
}
