//! Runs tokio's `blocking_send`, `blocking_lock` and similar methods on the only thread.

use std::future::Future;
use std::task::{Context, Poll, Waker};

#[track_caller]
pub(crate) fn at_once<F: Future>(future: F) -> F::Output {
    match std::pin::pin!(crate::task::unconstrained(future)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("this call would wait forever, because WebAssembly has one thread; use its async form"),
    }
}
