//! The serial ports that a node offers. Guests reach them through `dhow/serial.rs` and `p1/serial.rs`.
//!
//! Reads and writes are non-blocking and hold no thread. Opening and closing a terminal can block, so they run on a
//! blocking thread and hold the device's one permit: a device never occupies more than one such thread.

pub(crate) mod ioctl;

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use rustix::io::Errno;
use rustix::termios;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Maximum time that `open` waits for the previous user to close the port. Then it fails with `EBUSY`.
const BUSY_MAX: Duration = Duration::from_secs(1);
/// Timeout for a driver to open its device.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// The interface, without its version.
pub(crate) const INTERFACE: &str = "dhow:serial/ports";
/// The minor line of versions that is offered.
pub(crate) const LINE: &str = "0.1";
/// The resource of a port is this prefix and the port's name.
pub const SERIAL_RESOURCE_PREFIX: &str = "serial.dhow.dev/";

/// A serial port of the node.
pub(crate) struct Device {
    pub(crate) name: String,
    path: PathBuf,
    pub(crate) permit: Arc<Semaphore>,
}

impl Device {
    #[expect(clippy::disallowed_methods, reason = "only the container that the scheduler gave the port can take it")]
    pub(crate) fn new(name: &str, path: PathBuf) -> Self {
        Self { name: name.to_owned(), path, permit: Arc::new(Semaphore::new(1)) }
    }

    /// Opens the port for one user. `set_up` may block.
    pub(crate) async fn open<E: From<Errno> + Send + 'static>(
        &self,
        set_up: impl FnOnce(&OwnedFd) -> Result<(), E> + Send + 'static,
    ) -> Result<Connection, E> {
        let permit = timeout(BUSY_MAX, self.permit.clone().acquire_owned()).await.map_err(|_| Errno::BUSY)?;
        let path = self.path.clone();
        let permit = permit.expect("the semaphore is never closed");
        let opening = dhow_tasks::spawn_blocking(move || {
            let fd = open_terminal(&path)?;
            set_up(&fd)?;
            #[allow(deprecated, reason = "it is sound with an owned descriptor, and embedders may lock an older Tokio")]
            let fd = AsyncFd::new(fd).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
            Ok(Connection { open: Some((fd, permit)), runtime: Handle::current() })
        });
        timeout(OPEN_MAX, opening).await.ok().and_then(Result::ok).unwrap_or_else(|| Err(Errno::TIMEDOUT.into()))
    }
}

/// Opens and locks a terminal. Blocks.
fn open_terminal(path: &Path) -> Result<OwnedFd, Errno> {
    let fd = rustix::fs::open(path, OFlags::RDWR | OFlags::NOCTTY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?;
    // Excludes a second name for the same device, and other programs that lock it.
    flock(&fd, FlockOperation::NonBlockingLockExclusive)
        .map_err(|it| if it == Errno::AGAIN { Errno::BUSY } else { it })?;
    termios::tcgetattr(&fd)?;
    Ok(fd)
}

/// An open terminal.
pub(crate) struct Connection {
    /// `None` only while it is dropped.
    open: Option<(AsyncFd<OwnedFd>, OwnedSemaphorePermit)>,
    runtime: Handle,
}

impl Connection {
    pub(crate) fn fd(&self) -> &AsyncFd<OwnedFd> {
        &self.open.as_ref().expect("the connection is not being dropped").0
    }

    /// Whether a read or write would return at once. Tokio's readiness may be outdated.
    pub(crate) fn is_ready(&self, interest: Interest) -> bool {
        let flags = if interest.is_readable() { PollFlags::IN } else { PollFlags::OUT };
        poll(&mut [PollFd::new(self.fd(), flags)], Some(&Timespec::default())) != Ok(0)
    }

    pub(crate) async fn ready(self: Arc<Self>, interest: Interest) {
        while !self.is_ready(interest) {
            match self.fd().ready(interest).await {
                // A hang-up cannot be cleared.
                Ok(mut guard) if !guard.ready().is_read_closed() && !guard.ready().is_write_closed() => {
                    guard.clear_ready();
                }
                _ => return,
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let Some((fd, permit)) = self.open.take() else { return };
        let fd = fd.into_inner();
        // Closing waits for pending output, for up to 30 s.
        self.runtime.spawn_blocking(move || {
            // A child process that is being started may hold a copy of the descriptor.
            let _unlocked = (flock(&fd, FlockOperation::Unlock), termios::ioctl_tiocnxcl(&fd));
            drop(fd);
            drop(permit);
        });
    }
}
