//! Compiles programs in a confined child process, which is the node's own binary started again.

#[cfg(feature = "compiler")]
mod child;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dhow_engine::{CompileLimits, Compiler, Worker};

/// The first argument of the child. The starters and agents of other releases use it too.
const VERB: &str = "compile-worker";

/// Set once this binary is known to act on [`VERB`].
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Lets a [`Builder`](crate::Builder)'s node compile programs on this machine. Otherwise, control nodes compile them.
///
/// Call it first in `main`, before the program starts a runtime or opens a device. The node compiles each program in a
/// child process with limits and a system call filter: it runs your binary again, with the first argument
/// `compile-worker`. In that process, this function compiles and exits. Without the feature `compiler`, it does nothing.
///
/// ```no_run
/// fn main() {
///     dhow_node::enable_compiler();
///     run();
/// }
///
/// #[tokio::main]
/// async fn run() {
///     // Build and run the node.
/// }
/// ```
///
/// # Panics
///
/// Panics inside a Tokio runtime, whose threads would not survive the filter.
pub fn enable_compiler() {
    let is_early = tokio::runtime::Handle::try_current().is_err();
    assert!(is_early, "call `dhow_node::enable_compiler` first in `main`, before a runtime starts");
    #[cfg(feature = "compiler")]
    {
        if std::env::args_os().nth(1).is_some_and(|word| word == VERB) {
            std::process::exit(child::run().into());
        }
        IS_ENABLED.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// For the `dhow` binary: the limits of a compiler that differ from the defaults.
#[derive(Clone, Copy, Default)]
#[doc(hidden)]
pub struct Limits {
    pub memory_bytes: Option<u64>,
    pub time: Option<Duration>,
}

impl Limits {
    /// Returns a compiler that runs this binary again.
    pub fn compiler(self) -> Compiler {
        let default = CompileLimits::default();
        let seconds = self.time.map(|time| time.as_secs().max(1));
        let limits = CompileLimits {
            memory_bytes: self.memory_bytes.unwrap_or(default.memory_bytes),
            memory_bytes_max: self.memory_bytes.unwrap_or_else(dhow_metrics::cgroup::memory_capacity),
            cpu_s: seconds.unwrap_or(default.cpu_s),
            wall_s: seconds.unwrap_or(default.wall_s),
        };
        Compiler::Worker(Worker { limits, ..Worker::this_binary(VERB) })
    }
}
