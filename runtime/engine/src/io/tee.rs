//! Copies a running container's output to attached clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use parking_lot::Mutex;

use super::output::{BUFFER_BYTES_MAX, Channel};
use super::pipe::BytePipe;

/// Who listens to a running container. They get all that it writes: a guest waits for them as for its log, but not for
/// ever ([`BytePipe::stuck`]).
#[derive(Default)]
pub(crate) struct Tee {
    /// Whether there is anybody, so that a guest that nobody listens to pays nothing.
    any: AtomicBool,
    listeners: Mutex<Listeners>,
}

#[derive(Default)]
struct Listeners {
    pipes: Vec<(Channel, Arc<BytePipe>)>,
    closed: bool,
}

impl Listeners {
    fn of(&self, channel: Channel) -> impl Iterator<Item = &Arc<BytePipe>> {
        self.pipes.iter().filter(move |(of, _)| *of == channel).map(|(_, pipe)| pipe)
    }
}

impl Tee {
    /// A pipe that gets what is written to a channel from now on.
    pub(crate) fn listen(&self, channel: Channel) -> Arc<BytePipe> {
        let pipe = BytePipe::new();
        let mut listeners = self.listeners.lock();
        if listeners.closed {
            pipe.close();
        } else {
            listeners.pipes.push((channel, pipe.clone()));
            self.any.store(true, Ordering::Relaxed);
        }
        pipe
    }

    pub(super) fn push(&self, channel: Channel, bytes: &Bytes) {
        if !self.any.load(Ordering::Relaxed) {
            return;
        }
        let mut listeners = self.listeners.lock();
        listeners.pipes.retain(|(_, pipe)| pipe.space().is_some());
        self.any.store(!listeners.pipes.is_empty(), Ordering::Relaxed);
        listeners.of(channel).for_each(|pipe| pipe.push(bytes.clone()));
    }

    /// The room that the slowest listener has.
    pub(super) fn space(&self, channel: Channel) -> usize {
        if !self.any.load(Ordering::Relaxed) {
            return BUFFER_BYTES_MAX;
        }
        self.listeners.lock().of(channel).filter_map(|pipe| pipe.space()).min().unwrap_or(BUFFER_BYTES_MAX)
    }

    pub(super) fn poll_space(&self, channel: Channel, cx: &mut Context<'_>) -> Poll<()> {
        if self.any.load(Ordering::Relaxed) {
            for pipe in self.listeners.lock().of(channel) {
                ready!(pipe.poll_space(cx));
            }
        }
        Poll::Ready(())
    }

    pub(super) fn close(&self) {
        let mut listeners = self.listeners.lock();
        listeners.closed = true;
        listeners.pipes.drain(..).for_each(|(_, pipe)| pipe.close());
    }
}
