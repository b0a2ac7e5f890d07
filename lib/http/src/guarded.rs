//! Keeps a request from hanging when its connection ends on another thread.
//!
//! hyper queues requests in a channel, and fails them when the connection's future is dropped. A request that is queued
//! during that drop stays in the channel, without a response or an error (hyperium/hyper#4122). A lock keeps the two
//! apart.

use parking_lot::Mutex;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::Connection;

/// One of hyper's `SendRequest` types, whose requests always get a result once their connection has ended.
#[derive(Clone, Debug)]
pub struct Guarded<S> {
    sender: S,
    lock: Arc<Mutex<()>>,
}

impl<S> Guarded<S> {
    /// Wraps the two results of a handshake.
    pub fn new(sender: S, connection: Connection) -> (Self, Connection) {
        let lock = Arc::<Mutex<()>>::default();
        (Self { sender, lock: lock.clone() }, Box::pin(Driver { connection: Some(connection), lock }))
    }

    /// Calls a method of the sender. hyper queues a request in the call itself, before its future is polled.
    pub fn with<'a, T>(&'a mut self, call: impl FnOnce(&'a mut S) -> T) -> T {
        let _held = self.lock.lock();
        call(&mut self.sender)
    }
}

impl<S> Deref for Guarded<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.sender
    }
}

struct Driver {
    connection: Option<Connection>,
    lock: Arc<Mutex<()>>,
}

impl Future for Driver {
    type Output = hyper::Result<()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.connection.as_mut().expect("only `drop` takes it").as_mut().poll(cx)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let _held = self.lock.lock();
        self.connection = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::client::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use std::task::Waker;

    #[tokio::test]
    async fn no_request_hangs_when_another_thread_drops_its_connection() {
        for round in 0..500 {
            let (near, _far) = tokio::io::duplex(1024);
            let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(near)).await.unwrap();
            let (mut sender, connection) = Guarded::new(sender, Box::pin(connection));
            let mut responses = Vec::new();
            let closer = std::thread::spawn(|| drop(connection));
            while !sender.is_closed() && responses.len() < 1000 {
                responses.push(sender.with(|it| it.send_request(http::Request::new(String::new()))));
            }
            closer.join().unwrap();
            for response in responses {
                let response = std::pin::pin!(tokio::task::unconstrained(response));
                assert!(response.poll(&mut Context::from_waker(Waker::noop())).is_ready(), "round {round}");
            }
        }
    }
}
