//! System calls on file descriptors, `stat` and `symlink`. Each returns a negative WASI error number if it fails.

use std::ffi::CString;

/// Linux's flags of `open`, which `fs.constants` has, and WASI's.
const FLAGS: [(i32, i32); 8] = [
    (0o100, libc::O_CREAT),
    (0o200, libc::O_EXCL),
    (0o1000, libc::O_TRUNC),
    (0o2000, libc::O_APPEND),
    (0o10000, libc::O_DSYNC),
    (0o200000, libc::O_DIRECTORY),
    (0o400000, libc::O_NOFOLLOW),
    (0o4000000, libc::O_SYNC),
];

/// The size of the result of `realpath`.
const PATH_MAX: usize = 4096;

fn checked(result: i32) -> i32 {
    if result < 0 { -std::io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO) } else { result }
}

fn with_path(path: String, call: impl FnOnce(*const libc::c_char) -> i32) -> i32 {
    CString::new(path).map_or(-libc::EINVAL, |path| checked(call(path.as_ptr())))
}

/// Returns the call's result, and then the fields that `lib/native/files.d.ts` names.
fn status(call: impl FnOnce(*mut libc::stat) -> i32) -> Vec<f64> {
    // SAFETY: all fields are numbers.
    let mut it: libc::stat = unsafe { std::mem::zeroed() };
    let result = call(&raw mut it);
    let ms = |time: libc::timespec| time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6;
    // The inode number is a hash, of which a JavaScript number holds 53 bits.
    let inode = (it.st_ino & ((1 << 53) - 1)) as f64;
    vec![
        result.into(),
        it.st_mode.into(),
        inode,
        it.st_nlink as f64,
        it.st_size as f64,
        ms(it.st_atim),
        ms(it.st_mtim),
        ms(it.st_ctim),
    ]
}

/// Like `stat`, for which wasi-libc gives the inode number of the link instead of its target's.
///
/// # Safety
/// The arguments must be valid for `stat`.
unsafe fn stat_target(path: *const libc::c_char, into: *mut libc::stat) -> i32 {
    unsafe {
        let result = libc::lstat(path, into);
        if result < 0 || (*into).st_mode & libc::S_IFMT != libc::S_IFLNK {
            return result;
        }
        let mut target = [0; PATH_MAX];
        if libc::realpath(path, target.as_mut_ptr()).is_null() { -1 } else { libc::lstat(target.as_ptr(), into) }
    }
}

// SAFETY: in all of these calls, the pointers are valid for their lengths, and no JavaScript runs meanwhile.
#[rquickjs::module]
pub mod native {
    use super::{FLAGS, checked, stat_target, status, with_path};
    use crate::bytes::contents;
    use rquickjs::TypedArray;

    #[rquickjs::function]
    pub fn open(path: String, flags: i32) -> i32 {
        let access = [libc::O_RDONLY, libc::O_WRONLY, libc::O_RDWR, libc::O_RDWR][flags as usize & 3];
        let flags = FLAGS.iter().filter(|(linux, _)| flags & linux != 0).fold(access, |all, (_, wasi)| all | wasi);
        with_path(path, |path| unsafe { libc::open(path, flags) })
    }

    #[rquickjs::function]
    pub fn close(fd: i32) -> i32 {
        checked(unsafe { libc::close(fd) })
    }

    #[rquickjs::function]
    pub fn read(fd: i32, into: TypedArray<'_, u8>, position: f64) -> i32 {
        let into = contents(&into);
        let count = if position < 0.0 {
            unsafe { libc::read(fd, into.cast(), into.len()) }
        } else {
            unsafe { libc::pread(fd, into.cast(), into.len(), position as i64) }
        };
        checked(count as i32)
    }

    #[rquickjs::function]
    pub fn write(fd: i32, bytes: TypedArray<'_, u8>, position: f64) -> i32 {
        let bytes = contents(&bytes).cast_const();
        let written = if position < 0.0 {
            unsafe { libc::write(fd, bytes.cast(), bytes.len()) }
        } else {
            unsafe { libc::pwrite(fd, bytes.cast(), bytes.len(), position as i64) }
        };
        checked(written as i32)
    }

    #[rquickjs::function]
    pub fn sync(fd: i32, only_data: bool) -> i32 {
        checked(unsafe { if only_data { libc::fdatasync(fd) } else { libc::fsync(fd) } })
    }

    #[rquickjs::function]
    pub fn truncate(fd: i32, size: f64) -> i32 {
        checked(unsafe { libc::ftruncate(fd, size as i64) })
    }

    #[rquickjs::function]
    pub fn set_times(fd: i32, accessed: f64, modified: f64) -> i32 {
        let times = [accessed, modified].map(|it| libc::timespec { tv_sec: it as _, tv_nsec: (it.fract() * 1e9) as _ });
        checked(unsafe { libc::futimens(fd, times.as_ptr()) })
    }

    #[rquickjs::function]
    pub fn check_writable(path: String) -> i32 {
        with_path(path, |path| unsafe { libc::access(path, libc::W_OK) })
    }

    #[rquickjs::function]
    pub fn symlink(target: String, path: String) -> i32 {
        with_path(target, |target| with_path(path, |path| unsafe { libc::symlink(target, path) }))
    }

    #[rquickjs::function]
    pub fn stat(path: String, follow: bool) -> Vec<f64> {
        status(|into| {
            with_path(path, |path| unsafe { if follow { stat_target(path, into) } else { libc::lstat(path, into) } })
        })
    }

    #[rquickjs::function]
    pub fn fstat(fd: i32) -> Vec<f64> {
        status(|into| checked(unsafe { libc::fstat(fd, into) }))
    }
}
