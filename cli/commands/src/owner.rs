//! Keeps the owner of a data directory when a command runs as root.
//!
//! The process becomes that user and keeps root's capabilities. Its files and those of its children then have the right
//! owner from their creation, even if it is killed, and it can still read root's files and bind low ports.
//! With options from a file that is not root's, it keeps only the second right: they could name any path.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// `CAP_DAC_OVERRIDE`, `CAP_SETGID` and `CAP_SETUID`. Root may lack them in a container.
const NEEDED: u32 = 1 << 1 | 1 << 6 | 1 << 7;
const CAP_NET_BIND_SERVICE: u32 = 1 << 10;
/// `_LINUX_CAPABILITY_VERSION_3`
const CAPABILITY_VERSION: u32 = 0x2008_0522;

/// Half of a thread's capabilities, as in `capget(2)`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Capabilities {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// Becomes the owner of `data_dir`, if this is root and the owner is not. `options` is the file that has given the command
/// any options. Call it before there are other threads.
pub(crate) fn adopt(data_dir: &Path, options: Option<&Path>) -> io::Result<()> {
    // SAFETY: geteuid(2) takes no arguments and always succeeds.
    let is_root = unsafe { libc::geteuid() } == 0;
    let Some(found) = std::fs::metadata(data_dir).ok().filter(|found| is_root && found.uid() != 0) else {
        return Ok(());
    };
    if let Err(err) = switch_to((found.uid(), found.gid())) {
        let dir = data_dir.display();
        let owner = found.uid();
        tracing::warn!(%err, "cannot act as user {owner}: new files in `{dir}` may belong to root");
    } else if let Some(file) = options.filter(|file| !file.symlink_metadata().is_ok_and(|it| it.uid() == 0)) {
        let file = file.display();
        let owner = found.uid();
        tracing::warn!("running with only the rights of user {owner}, because `{file}` does not belong to root");
        drop_privileges()?;
    }
    Ok(())
}

/// Keeps only the right to bind low ports, which the agent's service has too.
fn drop_privileges() -> io::Result<()> {
    // SAFETY: setgroups(2) reads nothing for an empty list.
    if unsafe { libc::setgroups(0, std::ptr::null()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let [low, _] = capabilities(libc::SYS_capget, Default::default())?;
    let kept = low.permitted & CAP_NET_BIND_SERVICE;
    let low = Capabilities { effective: kept, permitted: kept, inheritable: kept };
    capabilities(libc::SYS_capset, [low, Capabilities::default()]).map(drop)
}

fn is_privileged() -> bool {
    capabilities(libc::SYS_capget, Default::default()).is_ok_and(|[low, _]| low.effective & NEEDED == NEEDED)
}

fn switch_to((uid, gid): (u32, u32)) -> io::Result<()> {
    if !is_privileged() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    prctl(libc::PR_SET_KEEPCAPS, 1, 0)?;
    // SAFETY: both calls take only integers.
    if unsafe { libc::setresgid(gid, gid, gid) != 0 || libc::setresuid(uid, uid, uid) != 0 } {
        return Err(io::Error::last_os_error());
    }
    let [low, high] = use_all_permitted()?.map(|half| u64::from(half.permitted));
    // Only ambient capabilities reach the agent of a starter, or a cluster in the background.
    let mut held = (0..64).filter(|number| (high << 32 | low) >> number & 1 == 1);
    held.try_for_each(|number| prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_RAISE.unsigned_abs().into(), number))
}

/// Runs `create`, which makes the file `path`. The file is root's, unless its directory belongs to the adopted user.
#[cfg(feature = "control")]
pub(crate) fn as_caller<T>(path: &Path, create: impl FnOnce() -> T) -> T {
    let absolute = std::path::absolute(path).unwrap_or_default();
    let owner = absolute.ancestors().skip(1).find_map(|dir| std::fs::metadata(dir).ok()).map(|dir| dir.uid());
    // SAFETY: both calls take no arguments and always succeed.
    let adopted = unsafe { (libc::geteuid(), libc::getegid()) };
    // The capabilities also identify a background process whose parent has switched.
    if adopted.0 == 0 || Some(adopted.0) == owner || !is_privileged() {
        return create();
    }
    // SAFETY: both calls take only integers, and affect only this thread.
    let create_as = |(uid, gid)| unsafe { (libc::setfsgid(gid), libc::setfsuid(uid)) };
    create_as((0, 0));
    let created = create();
    create_as(adopted);
    if let Err(err) = use_all_permitted() {
        tracing::warn!(%err, "regaining root's capabilities failed");
    }
    created
}

/// The kernel clears effective capabilities when a user ID changes from root's.
fn use_all_permitted() -> io::Result<[Capabilities; 2]> {
    let raise = |half: Capabilities| Capabilities { effective: half.permitted, inheritable: half.permitted, ..half };
    capabilities(libc::SYS_capset, capabilities(libc::SYS_capget, Default::default())?.map(raise))
}

/// Calls `capget(2)` or `capset(2)` for this thread.
fn capabilities(call: libc::c_long, mut sets: [Capabilities; 2]) -> io::Result<[Capabilities; 2]> {
    let mut header = [CAPABILITY_VERSION, 0];
    // SAFETY: both pointers are valid during the call, and have the layout of that version.
    let result = unsafe { libc::syscall(call, header.as_mut_ptr(), sets.as_mut_ptr()) };
    if result == 0 { Ok(sets) } else { Err(io::Error::last_os_error()) }
}

fn prctl(option: libc::c_int, first: libc::c_ulong, second: libc::c_ulong) -> io::Result<()> {
    let unused: libc::c_ulong = 0;
    // SAFETY: the options used here take only integers.
    let result = unsafe { libc::prctl(option, first, second, unused, unused) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
