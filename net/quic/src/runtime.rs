//! A Tokio runtime adapter for quinn whose connection tasks yield to other ready tasks first.
//!
//! Every stream write wakes the connection's task. If that task ran immediately, each small write would be sent in its
//! own packet, with its own system call, encryption and acknowledgment. Yielding lets the writes of all ready tasks
//! share a packet.

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::task::yield_now;

#[derive(Debug)]
pub(crate) struct BatchingRuntime;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Runtime for BatchingRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, task: Task) {
        TokioRuntime.spawn(Box::pin(YieldFirst { task, has_waited: false }));
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// A task that goes to the end of the queue each time that it is woken.
struct YieldFirst {
    task: Task,
    has_waited: bool,
}

impl Future for YieldFirst {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.has_waited = !self.has_waited;
        if self.has_waited {
            // Not by waking itself: so it would pass the tasks that other threads have woken, as those of pods do.
            ready!(pin!(yield_now()).poll(cx));
        }
        self.task.as_mut().poll(cx)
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
        BatchingRuntime.spawn(Box::pin(say("connection")));
        tokio::spawn(say("stream"));
        let here = tokio::runtime::Handle::current();
        let pod = say("pod's stream");
        std::thread::spawn(move || here.spawn(pod)).join().unwrap();
        let heard = [heard.recv().await, heard.recv().await, heard.recv().await];
        assert_eq!(heard[2], Some("connection"), "{heard:?}");
    }
}
