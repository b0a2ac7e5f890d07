/// Runs tokio's `blocking_send`, `blocking_lock` and similar methods on the only thread.
#[cfg(all(target_os = "wasi", feature = "rt"))]
#[track_caller]
fn complete_at_once<F: std::future::Future>(future: F) -> F::Output {
    use std::task::{Context, Poll, Waker};
    match std::pin::pin!(crate::task::unconstrained(future)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("this call would wait forever, because WebAssembly has one thread; use its async form"),
    }
}
