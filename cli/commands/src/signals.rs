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

/// Resolves at SIGHUP, which it catches from the call on. It never does if that signal is ignored, as under `nohup`.
#[cfg(feature = "control")]
pub(crate) fn hangup() -> impl Future<Output = ()> {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only fills it.
    let is_ignored = unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    };
    let signals = (!is_ignored).then(|| signal(SignalKind::hangup()));
    async {
        match signals {
            Some(Ok(mut signals)) => signals.recv().await.unwrap_or_default(),
            _ => std::future::pending().await,
        }
    }
}

/// Runs `work`, and drops it with an error at SIGINT, SIGTERM or SIGHUP.
#[cfg(feature = "control")]
pub(crate) async fn unless_stopped<T>(work: impl Future<Output = T>) -> Result<T, Interrupted> {
    tokio::select! {
        biased;
        Ok(()) = stop_requested() => Err(Interrupted),
        () = hangup() => Err(Interrupted),
        result = work => Ok(result),
    }
}

/// A signal has stopped the work.
#[cfg(feature = "control")]
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;
