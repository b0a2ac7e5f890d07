//! Waits for the signals that stop a foreground process.

use tokio::signal::unix::{SignalKind, signal};

/// A signal that stops the process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopSignal {
    Terminate,
    Interrupt,
}

/// Resolves at SIGINT or SIGTERM.
pub(crate) async fn stop_requested() -> std::io::Result<()> {
    stop_signal().await.map(drop)
}

/// Waits for SIGINT or SIGTERM, and returns which one has come. It catches them from the call on, not from the first poll.
pub(crate) fn stop_signal() -> impl Future<Output = std::io::Result<StopSignal>> {
    let terminate = signal(SignalKind::terminate());
    let interrupt = signal(SignalKind::interrupt());
    async {
        let mut terminate = terminate?;
        let mut interrupt = interrupt?;
        tokio::select! {
            _ = terminate.recv() => Ok(StopSignal::Terminate),
            _ = interrupt.recv() => Ok(StopSignal::Interrupt),
        }
    }
}

/// Runs `work`, and drops it with an error at SIGINT, SIGTERM or SIGHUP.
#[cfg(feature = "control")]
pub(crate) async fn unless_stopped<T>(work: impl Future<Output = T>) -> Result<T, Interrupted> {
    let hangup = async { signal(SignalKind::hangup()).ok()?.recv().await };
    tokio::select! {
        biased;
        Ok(()) = stop_requested() => Err(Interrupted),
        Some(()) = hangup => Err(Interrupted),
        result = work => Ok(result),
    }
}

/// A signal has stopped the work.
#[cfg(feature = "control")]
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;
