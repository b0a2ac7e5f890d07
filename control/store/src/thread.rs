//! The replica's thread, and the async runtime on it that other tasks may share.

use std::convert::Infallible;
use std::io;
use std::ops::Deref;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::mpsc;

/// The thread of a replica, before the replica is on it. To wake another thread costs about as much as to take a
/// message, so whatever brings the replica messages all the time had better run here too.
#[derive(Debug)]
pub struct Thread {
    pub(crate) runtime: Runtime,
    handles: mpsc::Receiver<Infallible>,
}

/// Starts tasks on a [`Thread`], which lives on after its replica while there is a handle. Nothing there may take long:
/// the replica's heartbeats wait for it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ThreadHandle {
    runtime: Handle,
    _counted: mpsc::Sender<Infallible>,
}

impl Thread {
    /// What is started on it runs once a replica is [open](crate::Replica::open_on).
    pub fn new() -> io::Result<(Thread, ThreadHandle)> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        #[expect(clippy::disallowed_methods, reason = "nothing is sent; it only counts handles")]
        let (counted, handles) = mpsc::channel(1);
        let handle = ThreadHandle { runtime: runtime.handle().clone(), _counted: counted };
        Ok((Thread { runtime, handles }, handle))
    }

    /// Runs the remaining tasks until the last handle is dropped.
    pub(crate) fn run_until_released(mut self) {
        // Nothing is ever sent.
        let None = self.runtime.block_on(self.handles.recv());
    }
}

impl Deref for ThreadHandle {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.runtime
    }
}
