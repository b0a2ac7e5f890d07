//! One GPIO line of a running node.
//!
//! The node claims each line for as long as it runs, because Linux leaves the level of a released line undefined. A
//! container uses a line through a [`Lease`], whose end returns an output to its safe level. The kernel queues the edges,
//! so a flood costs the node no memory.

use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::interface::Edge;
use super::{EDGES_MAX, GpioLine, Pin};
use crate::hardware::fault::Fault;
use crate::hardware::worker::Worker;

pub(super) struct Line {
    pub(super) settings: GpioLine,
    worker: Worker,
    /// Never locked during a system call that can block.
    claim: Mutex<Option<Arc<Claim>>>,
    /// Set from the end of a lease until the output is at its safe level again.
    needs_reset: AtomicBool,
}

/// A claimed line. An output goes to its safe level before it is released.
struct Claim {
    pin: AsyncFd<Descriptor>,
    safe_level: Option<bool>,
    /// The number of the edge that was taken last.
    last_edge: Mutex<u32>,
}

struct Descriptor(Box<dyn Pin>);

/// The use of a line by one run of a container.
pub(super) struct Lease {
    line: Arc<Line>,
    has_ended: AtomicBool,
}

impl Line {
    pub(super) fn new(settings: GpioLine) -> Arc<Self> {
        Arc::new(Self { settings, worker: Worker::default(), claim: Mutex::default(), needs_reset: false.into() })
    }

    /// Reads the level. Like every operation, it first claims the line and completes a reset, if that is necessary.
    pub(super) async fn is_high(self: &Arc<Self>) -> Result<bool, Fault> {
        let line = self.clone();
        self.worker.run(move || line.with_pin(|pin| pin.is_high())).await
    }

    /// Fails if the line cannot be read.
    pub(super) async fn check(self: &Arc<Self>) -> Result<(), Fault> {
        let line = self.clone();
        self.worker.check(move || line.with_pin(|pin| pin.is_high().map(drop))).await
    }

    /// Starts a container's use of the line. Earlier edges are discarded.
    pub(super) fn lease(self: &Arc<Self>) -> Arc<Lease> {
        if let Some(claim) = self.current().filter(|claim| claim.pin().has_edges()) {
            for _ in 0..EDGES_MAX {
                if claim.take_edge().is_err() {
                    break;
                }
            }
        }
        Arc::new(Lease { line: self.clone(), has_ended: false.into() })
    }

    /// Runs an operation on the claimed line, after a pending reset. Only the worker calls it.
    fn with_pin<T>(&self, operation: impl FnOnce(&dyn Pin) -> io::Result<T>) -> Result<T, Fault> {
        let claim = self.claim()?;
        let result = self.reset(&claim).and_then(|()| operation(claim.pin()));
        result.map_err(|error| self.note_failure(&claim, error))
    }

    fn reset(&self, claim: &Claim) -> io::Result<()> {
        if !self.needs_reset.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        claim.set_safe_level().inspect_err(|_| self.needs_reset.store(true, Ordering::SeqCst))
    }

    /// Returns the claim, and makes one if necessary. Only the worker calls it.
    fn claim(&self) -> Result<Arc<Claim>, Fault> {
        if let Some(claim) = self.current() {
            return Ok(claim);
        }
        let pin = Descriptor((self.settings.claim)(&self.settings)?);
        #[allow(deprecated, reason = "it is sound with an owned descriptor, and embedders may lock an older Tokio")]
        let pin = AsyncFd::with_interest(pin, Interest::READABLE)?;
        let claim = Arc::new(Claim { pin, safe_level: self.settings.safe_level(), last_edge: Mutex::new(0) });
        *self.claim.lock() = Some(claim.clone());
        Ok(claim)
    }

    fn current(&self) -> Option<Arc<Claim>> {
        self.claim.lock().clone()
    }

    /// Gives up the claim if its chip is gone. After any other error it stays, so that an output keeps its level.
    fn note_failure(&self, failed: &Arc<Claim>, error: io::Error) -> Fault {
        let fault = Fault::from(error);
        if fault == Fault::Disconnected {
            self.claim.lock().take_if(|claim| Arc::ptr_eq(claim, failed));
        }
        fault
    }
}

impl Claim {
    fn pin(&self) -> &dyn Pin {
        &*self.pin.get_ref().0
    }

    fn set_safe_level(&self) -> io::Result<()> {
        self.safe_level.map_or(Ok(()), |is_high| self.pin().set(is_high))
    }

    fn take_edge(&self) -> io::Result<Edge> {
        let mut last = self.last_edge.lock();
        let edge = self.pin().take_edge()?;
        let lost = edge.number.wrapping_sub(*last).wrapping_sub(1);
        *last = edge.number;
        Ok(Edge { is_rising: edge.is_rising, time_ns: edge.time_ns, lost })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Err(fault) = self.set_safe_level().map_err(Fault::from)
            && fault != Fault::Disconnected
        {
            tracing::warn!(%fault, "setting the safe level of a GPIO line before its release failed");
        }
    }
}

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl Lease {
    pub(super) fn line(&self) -> &Arc<Line> {
        &self.line
    }

    pub(super) async fn set(self: &Arc<Self>, is_high: bool) -> Result<(), Fault> {
        if self.line.settings.safe_level().is_none() {
            return Err(Fault::Unsupported("the line is an input"));
        }
        let lease = self.clone();
        let set = move || {
            // The container may have been killed since it called. Its level must not follow the reset.
            lease.line.with_pin(|pin| if lease.has_ended.load(Ordering::SeqCst) { Ok(()) } else { pin.set(is_high) })
        };
        self.line.worker.run(set).await
    }

    /// Returns an output to its safe level. If that fails, each later operation or check tries again, and shows the fault.
    pub(super) async fn end(self: Arc<Self>) {
        self.has_ended.store(true, Ordering::SeqCst);
        self.line.needs_reset.store(true, Ordering::SeqCst);
        let line = self.line.clone();
        if let Err(fault) = self.line.worker.run(move || line.with_pin(|_| Ok(()))).await {
            tracing::debug!(line = self.line.settings.name, %fault, "resetting a GPIO line failed");
        }
    }

    /// Returns the oldest edge, or `None` if `give_up` completes first. A canceled call takes no edge.
    pub(super) async fn next_edge(&self, give_up: impl Future<Output = ()>) -> Result<Option<Edge>, Fault> {
        let line = self.line.clone();
        if line.settings.safe_level().is_some() {
            return Err(Fault::Unsupported("the line is an output"));
        }
        let claim = match line.current() {
            Some(claim) => claim,
            None => self.line.worker.run(move || line.claim()).await?,
        };
        if !claim.pin().has_edges() {
            return Err(Fault::Unsupported("the chip cannot detect edges on this line"));
        }
        // Tokio may not know yet that an edge waits.
        let taken = match claim.take_edge() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => tokio::select! {
                biased;
                taken = claim.pin.async_io(Interest::READABLE, |_| claim.take_edge()) => taken,
                () = give_up => return Ok(None),
            },
            taken => taken,
        };
        taken.map(Some).map_err(|error| self.line.note_failure(&claim, error))
    }
}

#[cfg(test)]
mod tests;
