//! Type-erased tasks. Tokio compiles about 5 kB of code for each type of future or closure that it runs.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::task::{JoinError, JoinHandle};

/// A future that is compiled where it is created. An unboxed one is compiled in every crate that polls it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

type AnyOutput = Box<dyn Any + Send>;

/// The result of [`spawn_blocking`]. Dropping it does not cancel the work.
pub struct Blocking<T> {
    handle: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

/// Erases a future's type, so that tasks with the same output share Tokio's code.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// Like [`tokio::task::spawn_blocking`], but all callers share one task type, at the cost of two allocations.
///
/// Memory that the work allocates has the same [`dhow_heap::Owner`] as the caller's.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking { handle: spawn_erased(Box::new(move || Box::new(work()))), output: PhantomData }
}

fn spawn_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    let owner = dhow_heap::Owner::current();
    // SAFETY: a blocking thread calls this from no coroutine.
    tokio::task::spawn_blocking(move || unsafe { dhow_heap::with_owner(owner.as_ref(), work) })
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(cx).map_ok(|output| *output.downcast().expect("the closure returns a `T`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_output_or_panic() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        assert!(spawn_blocking::<()>(|| panic!("on purpose")).await.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn blocking_work_runs_without_being_polled() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }
}
