//! Runs futures whose I/O is in memory, and detects hangs without a clock.

use tokio::runtime::{Builder, Runtime};

/// Creates a single-threaded runtime that has no I/O driver, so it cannot use host sockets.
pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().expect("a runtime without I/O needs no resources")
}

/// Runs a future to completion.
///
/// # Panics
///
/// If it is still pending after the scheduler has had 1,000 turns, and one more for each byte of `input`.
pub(crate) fn finish<T>(runtime: &Runtime, input: &[u8], future: impl Future<Output = T>) -> T {
    let turns = async {
        for _ in 0..1_000 + input.len() {
            tokio::task::yield_now().await;
        }
    };
    runtime.block_on(async {
        tokio::select! {
            biased;
            output = future => output,
            () = turns => panic!("the future hangs"),
        }
    })
}
