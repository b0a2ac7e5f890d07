//! Uses systemd's file descriptor store, which keeps listening sockets open while a service restarts.
//!
//! The store has them only between two processes. A port that a running node closes is therefore free at once, and a
//! service that keeps crashing refuses connections instead of letting them hang.

use std::env;
use std::io;
use std::os::fd::{FromRawFd as _, OwnedFd, RawFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::io::{FdFlags, fcntl_setfd};

use super::sockets;

/// The name of all our entries in the store. Later releases look for it.
const NAME: &str = "dhow-listener";
/// The first descriptor that systemd passes.
const FIRST_FD: RawFd = 3;
/// The longest wait for room in systemd's queue.
const SEND_MAX: Duration = Duration::from_secs(1);

/// Returns whether the service has a way to store sockets. Its unit then asks for a restart with `SIGINT`.
pub fn has_store() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some()
}

/// Takes the sockets that the previous process has stored. Later calls return none.
pub fn take_sockets() -> Vec<OwnedFd> {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    let number = |name: &str| env::var(name).ok()?.parse::<u32>().ok();
    if number("LISTEN_PID") != Some(std::process::id()) || IS_TAKEN.swap(true, Ordering::Relaxed) {
        return Vec::new();
    }
    let names = env::var("LISTEN_FDNAMES").unwrap_or_default();
    let passed = (FIRST_FD..).zip(names.split(':')).take(number("LISTEN_FDS").unwrap_or(0) as usize);
    let mut taken = Vec::new();
    for (fd, _) in passed.filter(|(_, name)| *name == NAME) {
        // SAFETY: systemd has opened this descriptor for this process, and `IS_TAKEN` gives it a single owner.
        let socket = unsafe { OwnedFd::from_raw_fd(fd) };
        if fcntl_setfd(&socket, FdFlags::CLOEXEC).is_ok() {
            taken.push(socket);
        }
    }
    let remove = format!("FDSTOREREMOVE=1\nFDNAME={NAME}");
    if !taken.is_empty()
        && let Err(err) = connect().and_then(|manager| manager.send(remove.as_bytes()))
    {
        tracing::warn!(%err, "removing the listening sockets from systemd's store failed");
    }
    taken
}

/// Stores sockets for the next process.
pub fn store_sockets(listening: &[OwnedFd]) {
    let store = format!("FDSTORE=1\nFDNAME={NAME}");
    if let Err(err) = connect().and_then(|manager| sockets::send(manager, &store, listening)) {
        tracing::warn!(%err, "the ports close during this restart: systemd did not take their sockets");
    }
}

fn connect() -> io::Result<UnixDatagram> {
    let path = env::var("NOTIFY_SOCKET").map_err(io::Error::other)?;
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&path)?,
    };
    let manager = UnixDatagram::unbound()?;
    manager.set_write_timeout(Some(SEND_MAX))?;
    manager.connect_addr(&address)?;
    Ok(manager)
}
