//! Registers the allocator and the file system with SQLite, and translates its calls to [`OpenFile`].
//!
//! SQLite opens a database right after it has asked for its full name, which is when the file is found. It reaches no other
//! files than the journal and the [log](super::wal) of an open database, and temporary ones.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::io;
use std::ptr::{null, null_mut};
use std::rc::Rc;
use std::sync::LazyLock;
use std::sync::atomic::{Ordering, fence};
use std::time::Duration;

use dhow_sqlite::{self as ffi, SQLITE_OK, sqlite3_file, sqlite3_vfs};
use rustix::fs::OFlags;

use super::drivers::Failure;
use super::file::{DATABASE, JOURNAL, OpenFile, WAL};
use super::names::Name;
use super::place::{Found, Place, Purpose};
use super::task::{Context, current};
use super::wal::{LogFile, Taken};
use super::{Error, heap};
use crate::stores::blocking;

pub(super) const NAME: &CStr = c"dhow";
/// The longest name of a file. A hidden one is longer than the path that it stands for.
pub(super) const PATH_BYTES_MAX: usize = 2048;
/// The reason of a statement that has waited for a lock until its deadline.
pub(super) const LOCKED: &str = "database is locked";
/// The result of a lock of WAL mode while another SQLite has the database. After a plain `SQLITE_BUSY`, a reader would
/// ignore its busy timeout, and fail with `SQLITE_PROTOCOL` after ten seconds.
pub(super) const RELEASED: c_int = ffi::SQLITE_BUSY_RECOVERY;

/// The structure that SQLite allocates for an open file.
#[repr(C)]
struct Slot<F> {
    methods: *const ffi::sqlite3_io_methods,
    file: F,
}

static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 2,
    xClose: Some(close_file),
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
    xShmMap: Some(map_index),
    xShmLock: Some(lock_index),
    xShmBarrier: Some(barrier),
    xShmUnmap: Some(unmap_index),
    xFetch: None,
    xUnfetch: None,
};

static LOG_METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close_log),
    xRead: Some(read_log),
    xWrite: Some(write_log),
    xTruncate: Some(truncate_log),
    xSync: Some(sync_log),
    xFileSize: Some(log_size),
    xLock: None,
    xUnlock: None,
    xCheckReservedLock: None,
    xFileControl: Some(no_control),
    xDeviceCharacteristics: Some(log_characteristics),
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
            // because a block for all of them would make every statement expensive. For URIs, see `Name::parse_file`.
            let configured = ffi::sqlite3_config(ffi::SQLITE_CONFIG_MEMSTATUS, 0) == SQLITE_OK
                && ffi::sqlite3_config(ffi::SQLITE_CONFIG_PAGECACHE, null_mut::<c_void>(), 0, 0) == SQLITE_OK
                && ffi::sqlite3_config(ffi::SQLITE_CONFIG_URI, 0) == SQLITE_OK
                && ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const allocator) == SQLITE_OK;
            let Some(default) = ffi::sqlite3_vfs_find(null()).as_ref().filter(|_| configured) else { return false };
            let vfs = sqlite3_vfs {
                iVersion: 2,
                szOsFile: size_of::<Slot<OpenFile>>().max(size_of::<Slot<LogFile>>()) as c_int,
                mxPathname: PATH_BYTES_MAX as c_int,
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
    READY.then_some(()).ok_or_else(|| Error::Io("SQLite could not be initialized".to_owned()))
}

/// Runs a callback in the current context, and turns its error into `failure`.
fn call(failure: c_int, work: impl FnOnce(&Context) -> io::Result<c_int>) -> c_int {
    let Some(context) = current() else { return failure };
    work(context).unwrap_or_else(|error| {
        context.explain(error.to_string());
        if error.kind() == io::ErrorKind::StorageFull { ffi::SQLITE_FULL } else { failure }
    })
}

/// Returns the open database whose journal or log has this name, with the suffix. SQLite may ask for others, such as one
/// that it has read from a crafted journal.
unsafe fn beside(context: &Context, name: *const c_char) -> Option<(Rc<Place>, &'static str)> {
    // SAFETY: SQLite passes a C string.
    let bytes = unsafe { CStr::from_ptr(name) }.to_bytes();
    let suffix = [JOURNAL, WAL].into_iter().find(|suffix| bytes.ends_with(suffix.as_bytes()))?;
    // A connection can have one file open twice, so only the address tells its names apart.
    Some((context.places().into_iter().find(|place| place.names.get().contains(&name))?, suffix))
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
            let is = |kind| flags & kind != 0;
            let mut how = if is(ffi::SQLITE_OPEN_READWRITE) { OFlags::RDWR } else { OFlags::RDONLY };
            how.set(OFlags::CREATE, is(ffi::SQLITE_OPEN_CREATE));
            let (place, suffix) = if name.is_null() || is(ffi::SQLITE_OPEN_SUPER_JOURNAL) {
                let stores = context.container.stores.clone();
                let found =
                    context.wait_for(blocking(move || Found::new(stores.temporary_file()?, Purpose::Temporary)))??;
                how = OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC;
                (Rc::new(Place::new(found)), DATABASE)
            } else if is(ffi::SQLITE_OPEN_MAIN_DB) {
                let place = Rc::new(Place::new(context.opening.take().ok_or(io::ErrorKind::NotFound)?));
                place.names.set([ffi::sqlite3_filename_journal(name), ffi::sqlite3_filename_wal(name)]);
                context.add_place(&place);
                if place.found.read_only {
                    how = OFlags::RDONLY;
                }
                (place, DATABASE)
            } else {
                beside(context, name).ok_or(io::ErrorKind::NotFound)?
            };
            if suffix == WAL {
                let Some(file) = LogFile::open(place.clone()) else {
                    // SQLite releases its lock and tries again, which enters WAL mode.
                    place.found.log().ok_or(io::ErrorKind::Unsupported)?.want();
                    return Ok(try_lock(|| Ok(false)));
                };
                slot.cast::<Slot<LogFile>>().write(Slot { methods: &LOG_METHODS, file });
            } else if place.active_log().is_some() {
                return Err(io::Error::other("a database in WAL mode has no journal"));
            } else {
                slot.cast::<Slot<OpenFile>>()
                    .write(Slot { methods: &METHODS, file: OpenFile::open(place, suffix, how)? });
            }
            if let Some(opened_with) = opened_with.as_mut() {
                let read_only =
                    flags & !(ffi::SQLITE_OPEN_READWRITE | ffi::SQLITE_OPEN_CREATE) | ffi::SQLITE_OPEN_READONLY;
                *opened_with = if how == OFlags::RDONLY { read_only } else { flags };
            }
            Ok(SQLITE_OK)
        })
    }
}

unsafe extern "C" fn delete(_: *mut sqlite3_vfs, name: *const c_char, sync: c_int) -> c_int {
    // SAFETY: see `beside`.
    call(ffi::SQLITE_IOERR_DELETE, |context| match unsafe { beside(context, name) } {
        Some((place, JOURNAL)) if place.active_log().is_none() => place.remove_journal(sync != 0).map(|()| SQLITE_OK),
        Some(_) => Err(io::Error::other("the database was emptied while it was open")),
        // A super-journal is a temporary file.
        None => Ok(SQLITE_OK),
    })
}

unsafe extern "C" fn access(_: *mut sqlite3_vfs, name: *const c_char, _: c_int, exists: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_ACCESS, |context| unsafe {
        // Any other name is a super-journal. If that were missing, SQLite would skip the rollback of a journal that another
        // program has left. When it needs a new name, it takes the hundredth that it has tried.
        *exists = beside(context, name).map_or(Ok(true), |(place, suffix)| place.exists(suffix))?.into();
        Ok(SQLITE_OK)
    })
}

unsafe extern "C" fn full_pathname(_: *mut sqlite3_vfs, name: *const c_char, len: c_int, full: *mut c_char) -> c_int {
    // SAFETY: the name is a C string, and the buffer has `len` bytes.
    call(ffi::SQLITE_CANTOPEN, |context| unsafe {
        let found = match context.opening.take() {
            Some(found) => found,
            None => {
                let name = CStr::from_ptr(name).to_str().map_err(io::Error::other)?;
                let (name, access) = Name::parse_file(&context.working_dir.borrow(), name).map_err(io::Error::other)?;
                context.find(name, access).map_err(|error| io::Error::other(Failure::new(error, 0).message))?
            }
        };
        let path = found.file.path.as_bytes();
        if path.len() + JOURNAL.len() >= len as usize {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        full.copy_from_nonoverlapping(path.as_ptr().cast(), path.len());
        full.add(path.len()).write(0);
        context.opening.replace(Some(found));
        Ok(SQLITE_OK)
    })
}

/// SQLite sleeps between its attempts to take a lock.
extern "C" fn sleep(_: *mut sqlite3_vfs, micros: c_int) -> c_int {
    let duration = Duration::from_micros(micros.unsigned_abs().into());
    current().inspect(|context| context.wait(async move { tokio::time::sleep(duration).await }));
    micros
}

unsafe extern "C" fn close_file(slot: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once, with the methods of its type.
    let file = unsafe { slot.cast::<Slot<OpenFile>>().read() }.file;
    let is_last = Rc::strong_count(&file.place) == 1;
    let shared = file.place.found.log().filter(|log| is_last && log.active().is_some()).map(|log| log.slot.clone());
    drop(file);
    // A file is complete when it has been detached.
    if let Some((shared, context)) = shared.zip(current()) {
        context.wait(blocking(move || _ = shared.lock().settle()));
    }
    SQLITE_OK
}

unsafe extern "C" fn close_log(slot: *mut sqlite3_file) -> c_int {
    // SAFETY: as above.
    unsafe { std::ptr::drop_in_place(slot.cast::<Slot<LogFile>>()) };
    SQLITE_OK
}

/// Has `read` fill a buffer of `len` bytes, and return how many there were.
unsafe fn fill(buffer: *mut c_void, len: c_int, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> c_int {
    // SAFETY: the buffer has `len` bytes. SQLite expects zeros where a read is short.
    call(ffi::SQLITE_IOERR_READ, |_| unsafe {
        buffer.cast::<u8>().write_bytes(0, len as usize);
        let buffer = std::slice::from_raw_parts_mut(buffer.cast(), len as usize);
        let is_whole = read(buffer)? == buffer.len();
        Ok(if is_whole { SQLITE_OK } else { ffi::SQLITE_IOERR_SHORT_READ })
    })
}

unsafe extern "C" fn read(slot: *mut sqlite3_file, buffer: *mut c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: see `fill` and `file`.
    unsafe { fill(buffer, len, |buffer| file(slot).read(buffer, offset as u64)) }
}

unsafe extern "C" fn write(slot: *mut sqlite3_file, bytes: *const c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: the buffer has `len` bytes.
    call(ffi::SQLITE_IOERR_WRITE, |_| unsafe {
        let bytes = std::slice::from_raw_parts(bytes.cast(), len as usize);
        file(slot).write(bytes, offset as u64).map(|()| SQLITE_OK)
    })
}

unsafe extern "C" fn truncate(slot: *mut sqlite3_file, len: i64) -> c_int {
    // SAFETY: see `file`.
    call(ffi::SQLITE_IOERR_TRUNCATE, |_| unsafe { file(slot) }.truncate(len as u64).map(|()| SQLITE_OK))
}

unsafe extern "C" fn sync(slot: *mut sqlite3_file, _: c_int) -> c_int {
    // SAFETY: see `file`.
    call(ffi::SQLITE_IOERR_FSYNC, |_| unsafe { file(slot) }.sync().map(|()| SQLITE_OK))
}

unsafe extern "C" fn file_size(slot: *mut sqlite3_file, len: *mut i64) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_FSTAT, |_| unsafe {
        *len = file(slot).len()?.cast_signed();
        Ok(SQLITE_OK)
    })
}

unsafe extern "C" fn lock(slot: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: see `file`.
    try_lock(|| unsafe { file(slot) }.lock(level))
}

/// Has `take` try to take a lock.
fn try_lock(take: impl FnOnce() -> io::Result<bool>) -> c_int {
    call(ffi::SQLITE_IOERR_LOCK, |context| {
        Ok(if take()? {
            SQLITE_OK
        } else if context.checkpoint() {
            ffi::SQLITE_BUSY
        } else {
            // SQLite would try again after `SQLITE_BUSY`, for as long as the guest has told it to.
            context.explain(LOCKED.to_owned());
            ffi::SQLITE_IOERR_LOCK
        })
    })
}

unsafe extern "C" fn unlock(slot: *mut sqlite3_file, level: c_int) -> c_int {
    // SAFETY: see `file`.
    call(ffi::SQLITE_IOERR_UNLOCK, |_| unsafe { file(slot) }.unlock(level).map(|()| SQLITE_OK))
}

unsafe extern "C" fn check_reserved_lock(slot: *mut sqlite3_file, is_reserved: *mut c_int) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_CHECKRESERVEDLOCK, |_| unsafe {
        *is_reserved = file(slot).is_reserved()?.into();
        Ok(SQLITE_OK)
    })
}

unsafe extern "C" fn file_control(slot: *mut sqlite3_file, operation: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: see `file`.
    let place = &unsafe { file(slot) }.place;
    match (operation, place.active_log()) {
        // SQLite has finished with the journal, and still holds its lock.
        (ffi::SQLITE_FCNTL_COMMIT_PHASETWO, _) => call(ffi::SQLITE_IOERR_FSYNC, |_| place.commit().map(|()| SQLITE_OK)),
        (ffi::SQLITE_FCNTL_CKPT_START, Some(log)) => call(ffi::SQLITE_IOERR_READ, |_| {
            let log = log.clone();
            let verify = move |_: &_| {
                log.verify();
                Ok(SQLITE_OK)
            };
            place.slow(verify)
        }),
        // SAFETY: the argument is a place for the result.
        (ffi::SQLITE_FCNTL_HAS_MOVED, _) => call(ffi::SQLITE_IOERR_FSTAT, |_| unsafe {
            *argument.cast::<c_int>() = (!place.is_current()?).into();
            Ok(SQLITE_OK)
        }),
        _ => ffi::SQLITE_NOTFOUND,
    }
}

extern "C" fn no_control(_: *mut sqlite3_file, _: c_int, _: *mut c_void) -> c_int {
    ffi::SQLITE_NOTFOUND
}

unsafe extern "C" fn device_characteristics(slot: *mut sqlite3_file) -> c_int {
    // SAFETY: see `file`.
    let is_preview = matches!(unsafe { file(slot) }.place.found.purpose, Purpose::Preview(_));
    if is_preview { ffi::SQLITE_IOCAP_IMMUTABLE } else { ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE }
}

extern "C" fn log_characteristics(_: *mut sqlite3_file) -> c_int {
    ffi::SQLITE_IOCAP_POWERSAFE_OVERWRITE
}

unsafe extern "C" fn map_index(
    slot: *mut sqlite3_file,
    region: c_int,
    bytes: c_int,
    creates: c_int,
    address: *mut *mut c_void,
) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    call(ffi::SQLITE_IOERR_SHMMAP, |_| unsafe {
        *address = null_mut();
        *address = file(slot).place.wal_locks()?.map(region as usize, bytes as usize, creates != 0)?;
        Ok(SQLITE_OK)
    })
}

unsafe extern "C" fn lock_index(slot: *mut sqlite3_file, first: c_int, count: c_int, flags: c_int) -> c_int {
    // SAFETY: see `file`.
    let place = &unsafe { file(slot) }.place;
    let slots = first as usize..(first + count) as usize;
    if flags & ffi::SQLITE_SHM_UNLOCK != 0 {
        return call(ffi::SQLITE_IOERR_SHMLOCK, |_| place.unlock_wal(slots).map(|()| SQLITE_OK));
    }
    let mut taken = Taken::Busy;
    let code = try_lock(|| {
        taken = place.lock_wal(slots, flags & ffi::SQLITE_SHM_EXCLUSIVE != 0)?;
        Ok(taken == Taken::Yes)
    });
    if code == ffi::SQLITE_BUSY && taken == Taken::Released { RELEASED } else { code }
}

extern "C" fn barrier(_: *mut sqlite3_file) {
    fence(Ordering::SeqCst);
}

/// The memory and the locks go with the database's [`Place`].
extern "C" fn unmap_index(_: *mut sqlite3_file, _: c_int) -> c_int {
    SQLITE_OK
}

unsafe extern "C" fn read_log(slot: *mut sqlite3_file, buffer: *mut c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: see `fill` and `log`.
    unsafe { fill(buffer, len, |buffer| log(slot).read(buffer, offset as u64)) }
}

unsafe extern "C" fn write_log(slot: *mut sqlite3_file, bytes: *const c_void, len: c_int, offset: i64) -> c_int {
    // SAFETY: the buffer has `len` bytes.
    call(ffi::SQLITE_IOERR_WRITE, |_| unsafe {
        let bytes = std::slice::from_raw_parts(bytes.cast(), len as usize);
        log(slot).write(bytes, offset as u64).map(|()| SQLITE_OK)
    })
}

unsafe extern "C" fn truncate_log(slot: *mut sqlite3_file, len: i64) -> c_int {
    // SAFETY: see `log`.
    call(ffi::SQLITE_IOERR_TRUNCATE, |_| unsafe { log(slot) }.truncate(len as u64).map(|()| SQLITE_OK))
}

unsafe extern "C" fn sync_log(slot: *mut sqlite3_file, _: c_int) -> c_int {
    // SAFETY: see `log`.
    call(ffi::SQLITE_IOERR_FSYNC, |_| unsafe { log(slot) }.sync().map(|()| SQLITE_OK))
}

unsafe extern "C" fn log_size(slot: *mut sqlite3_file, len: *mut i64) -> c_int {
    // SAFETY: SQLite passes a place for the result.
    unsafe { *len = log(slot).len() as i64 };
    SQLITE_OK
}
