//! A Tokio runtime that can be dropped on any thread.
//!
//! Polling a timer panics once its runtime has shut down, and a [`Handle`] does not prevent that. Code that polls a guest
//! on a thread outside the guest's runtime must therefore share ownership of that runtime.

use tokio::runtime::{Handle, Runtime};

/// Shuts its runtime down when dropped, without waiting for the threads, which a task is not allowed to do.
pub(crate) struct OwnedRuntime(Option<Runtime>);

impl OwnedRuntime {
    pub(crate) fn new(runtime: Runtime) -> Self {
        Self(Some(runtime))
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.0.as_ref().expect("the value is present until drop").handle()
    }
}

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
