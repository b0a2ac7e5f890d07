//! A Tokio runtime adapter for quinn that runs its futures as [`Driver`]s.

use crate::driver::{Driver, Task};
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio::runtime::Handle;

#[derive(Debug)]
pub(crate) struct BatchingRuntime;

thread_local! {
    /// The last future that quinn has spawned on this thread. quinn has no other way to tell which one is a connection's.
    static SPAWNED: Cell<Weak<Driver>> = const { Cell::new(Weak::new()) };
}

/// Calls `start`, which starts one endpoint or connection, and returns its driver with the result.
pub(crate) fn with_driver<T>(start: impl FnOnce() -> T) -> (T, Option<Arc<Driver>>) {
    SPAWNED.take();
    (start(), SPAWNED.take().upgrade())
}

impl Runtime for BatchingRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Task) {
        SPAWNED.set(Arc::downgrade(&Driver::spawn(task, Handle::current())));
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    #[tokio::test]
    async fn a_connection_waits_for_the_streams_that_are_ready() {
        let (said, mut heard) = mpsc::unbounded_channel();
        let say = |word: &'static str| {
            let said = said.clone();
            async move { said.send(word).unwrap() }
        };
        let ((), driver) = with_driver(|| BatchingRuntime.spawn(Box::pin(say("connection"))));
        driver.unwrap().write_now(|| ());
        tokio::spawn(say("stream"));
        let here = tokio::runtime::Handle::current();
        let pod = say("pod's stream");
        std::thread::spawn(move || here.spawn(pod)).join().unwrap();
        let heard = [heard.recv().await, heard.recv().await, heard.recv().await];
        assert_eq!(heard[2], Some("connection"), "{heard:?}");
    }
}
