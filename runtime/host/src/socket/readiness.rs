//! Lets a poll skip the connections that have received nothing since the previous one.
//!
//! WASI has no `epoll`: a program names all of its sockets in each poll. Each connection therefore keeps a waker of its
//! own from one poll to the next, and an idle one costs the load of a flag.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// The task that waits for an instance's connections. It allocates nothing until there is one.
#[derive(Default)]
pub(crate) struct Poller(Option<Arc<AtomicWaker>>);

impl Poller {
    /// Call this before looking at any [`Signal`], so that no wake-up is lost.
    pub(crate) fn register(&mut self, cx: &Context<'_>) {
        self.0.get_or_insert_default().register(cx.waker());
    }

    pub(crate) fn signal(&mut self) -> Arc<Signal> {
        Arc::new(Signal { is_idle: AtomicBool::new(false), task: self.0.get_or_insert_default().clone() })
    }
}

/// The waker for the input of one connection.
pub(crate) struct Signal {
    is_idle: AtomicBool,
    task: Arc<AtomicWaker>,
}

impl Signal {
    /// Tells whether the connection has this waker, and has not used it.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::Acquire)
    }

    /// Makes the next poll ask the connection. Any other use of it may replace the waker, and so must call this.
    pub(crate) fn reset(&self) {
        self.is_idle.store(false, Ordering::Release);
    }

    /// Tells whether the connection is ready. It calls `poll` unless the connection is idle.
    pub(crate) fn is_ready(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> Poll<()>) -> bool {
        if self.is_idle() {
            return false;
        }
        self.is_idle.swap(true, Ordering::AcqRel);
        let is_ready = poll(&mut Context::from_waker(&Waker::from(self.clone()))).is_ready();
        if is_ready {
            self.reset();
        }
        is_ready
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.reset();
        self.task.wake();
    }
}

/// A sparse table whose keys are the numbers of descriptors or resources.
pub(crate) struct ByNumber<T>(Vec<Option<T>>);

impl<T> Default for ByNumber<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> ByNumber<T> {
    pub(crate) fn get(&self, number: u32) -> Option<&T> {
        self.0.get(number as usize)?.as_ref()
    }

    pub(crate) fn remove(&mut self, number: u32) -> Option<T> {
        self.0.get_mut(number as usize)?.take()
    }

    /// The number must be in use, which bounds the table.
    pub(crate) fn slot(&mut self, number: u32) -> &mut Option<T> {
        self.0.resize_with(self.0.len().max(number as usize + 1), || None);
        &mut self.0[number as usize]
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Task(AtomicBool);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn an_idle_connection_is_asked_again_only_after_a_wake_up_or_another_use() {
        let mut poller = Poller::default();
        let task = Arc::<Task>::default();
        let mut kept = Vec::new();
        let signal = poller.signal();
        for resets in [false, false, true, false] {
            if resets {
                signal.reset();
            }
            assert!(!signal.is_ready(|cx| {
                kept.push(cx.waker().clone());
                Poll::Pending
            }));
        }
        assert_eq!(kept.len(), 2);

        // A guest has another waker after it has moved to the slow lane.
        poller.register(&Context::from_waker(&task.clone().into()));
        kept[1].wake_by_ref();
        assert!(task.0.load(Ordering::Relaxed));
        assert!(signal.is_ready(|_| Poll::Ready(())) && signal.is_ready(|_| Poll::Ready(())));
    }
}
