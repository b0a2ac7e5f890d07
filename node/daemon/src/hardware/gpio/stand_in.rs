//! A GPIO line without hardware, for tests and benchmarks.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::Errno;

use super::{GpioLine, Pin, PinEdge};

/// The far end of a line. Its edges pass through a socket, and wake their reader as those of a chip do.
pub struct Wire {
    state: Mutex<State>,
    sender: UnixDatagram,
    receiver: UnixDatagram,
}

#[derive(Default)]
struct State {
    is_high: bool,
    edges: u32,
    failure: Option<Errno>,
}

/// A line that is claimed from a [`Wire`].
struct Attached {
    wire: Arc<Wire>,
    receiver: UnixDatagram,
}

impl Wire {
    /// Parses a line's settings, and connects it to a new wire instead of its chip.
    pub fn attach(settings: &str) -> io::Result<(GpioLine, Arc<Self>)> {
        let (sender, receiver) = UnixDatagram::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        let wire = Arc::new(Self { state: Mutex::default(), sender, receiver });
        let mut line: GpioLine = settings.parse().map_err(io::Error::other)?;
        let far_end = wire.clone();
        line.claim = Arc::new(move |line| {
            let pin = Attached { wire: wire.clone(), receiver: wire.receiver.try_clone()? };
            wire.use_state(|state| state.is_high = line.safe_level().unwrap_or(state.is_high))?;
            Ok(Box::new(pin))
        });
        Ok((line, far_end))
    }

    /// Returns the level.
    pub fn is_high(&self) -> bool {
        self.state.lock().is_high
    }

    /// Changes the level of an input. The edge is lost if the socket is full.
    pub fn toggle(&self) {
        let mut state = self.state.lock();
        state.is_high = !state.is_high;
        state.edges += 1;
        let _is_queued = self.sender.send(&state.edges.to_ne_bytes()).is_ok();
    }

    /// Makes each operation fail with this error, or work again.
    #[cfg(test)]
    pub(super) fn fail_with(&self, failure: Option<Errno>) {
        self.state.lock().failure = failure;
    }

    fn use_state<T>(&self, operation: impl FnOnce(&mut State) -> T) -> io::Result<T> {
        let mut state = self.state.lock();
        match state.failure {
            Some(errno) => Err(errno.into()),
            None => Ok(operation(&mut state)),
        }
    }
}

impl Pin for Attached {
    fn is_high(&self) -> io::Result<bool> {
        self.wire.use_state(|state| state.is_high)
    }

    fn set(&self, is_high: bool) -> io::Result<()> {
        self.wire.use_state(|state| state.is_high = is_high)
    }

    fn take_edge(&self) -> io::Result<PinEdge> {
        let mut bytes = [0; 4];
        self.receiver.recv(&mut bytes)?;
        let number = u32::from_ne_bytes(bytes);
        // The wire starts low.
        Ok(PinEdge { is_rising: number % 2 == 1, time_ns: 0, number })
    }

    fn has_edges(&self) -> bool {
        true
    }
}

impl AsFd for Attached {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.receiver.as_fd()
    }
}
