//! An executor that runs futures inside their owner's task.

use futures_util::stream::{FuturesUnordered, Stream};
use futures_util::{FutureExt, TryFutureExt};
use parking_lot::{Mutex, MutexGuard};
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// An executor for what belongs to one connection: all of it runs in the task of [`InlineExecutor::driving`], where it costs no
/// task and no waking of another thread. So it must be short between its waits: while one works, the others stand still.
#[derive(Clone, Default)]
pub struct InlineExecutor(Arc<Mutex<Waiting>>);

#[derive(Default)]
struct Waiting {
    new: Vec<Work>,
    /// The task that takes what is new. While it is being polled it needs no waking.
    task: Option<Waker>,
    is_polled: bool,
}

impl InlineExecutor {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock()
    }

    /// Runs a future and, in the same task, all that is given to the executor. Ends when all of it has ended. The future is
    /// dropped when it ends: others may wait for what it holds, as a connection does for the last of its users.
    pub fn driving<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let executor = self.clone();
        async move {
            let mut future = pin!(Some(future));
            let mut output = None;
            // A set that has polled all its futures wakes its task again, and with it a second thread, for nothing. With one
            // that is never ready it does so only when there is more to do.
            let mut work = FuturesUnordered::from_iter([std::future::pending().boxed()]);
            let turn = |cx: &mut Context<'_>| {
                executor.lock().is_polled = true;
                if let Some(running) = future.as_mut().as_pin_mut()
                    && let Poll::Ready(ended) = running.poll(cx)
                {
                    output = Some(ended);
                    future.set(None);
                }
                executor.go_on(cx, &mut work);
                if work.len() > 1 {
                    return Poll::Pending;
                }
                output.take().map_or(Poll::Pending, Poll::Ready)
            };
            std::future::poll_fn(turn).await
        }
    }

    /// Polls all that can go on, until nothing new has come of it.
    fn go_on(&self, cx: &mut Context<'_>, work: &mut FuturesUnordered<Work>) {
        loop {
            work.extend(std::mem::take(&mut self.lock().new));
            while let Poll::Ready(Some(())) = Pin::new(&mut *work).poll_next(cx) {}
            let mut waiting = self.lock();
            if waiting.new.is_empty() {
                waiting.is_polled = false;
                match &waiting.task {
                    Some(task) if task.will_wake(cx.waker()) => {}
                    _ => waiting.task = Some(cx.waker().clone()),
                }
                return;
            }
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for InlineExecutor {
    /// A panic ends this future only, as it does in a task of its own.
    fn execute(&self, future: F) {
        let work = Box::pin(AssertUnwindSafe(future).catch_unwind().unwrap_or_else(drop));
        let mut waiting = self.lock();
        waiting.new.push(work);
        let task = if waiting.is_polled { None } else { waiting.task.clone() };
        drop(waiting);
        if let Some(task) = task {
            task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::rt::Executor;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn all_that_is_given_runs_and_is_waited_for() {
        let executor = InlineExecutor::default();
        let before = oneshot::channel();
        let inside = oneshot::channel();
        let nested = oneshot::channel();
        executor.execute(async move { before.0.send("before").unwrap() });
        let giver = executor.clone();
        let driven = executor.driving(async move {
            giver.clone().execute(async move {
                tokio::task::yield_now().await;
                giver.execute(async move { nested.0.send("nested").unwrap() });
                inside.0.send("inside").unwrap();
            });
            "output"
        });
        assert_eq!(driven.await, "output");
        let told = [before.1, inside.1, nested.1].map(|mut told| told.try_recv().unwrap());
        assert_eq!(told, ["before", "inside", "nested"]);
    }

    #[tokio::test]
    async fn what_is_given_from_another_task_wakes_the_executor() {
        let executor = InlineExecutor::default();
        let (stop, stopped) = oneshot::channel();
        let driven = tokio::spawn(executor.driving(stopped));
        for _ in 0..3 {
            // The executor sleeps now.
            tokio::task::yield_now().await;
            let (done, told) = oneshot::channel();
            executor.execute(async move { done.send(()).unwrap() });
            told.await.unwrap();
        }
        stop.send(()).unwrap();
        driven.await.unwrap().unwrap();
    }

    #[test]
    fn what_the_future_held_goes_when_it_ends() {
        let executor = InlineExecutor::default();
        let (held, gone) = oneshot::channel::<()>();
        executor.execute(async move { assert!(gone.await.is_err()) });
        let driven = executor.driving(std::future::poll_fn(move |_| Poll::Ready(held.is_closed())));
        assert_eq!(driven.now_or_never(), Some(false));
    }

    #[tokio::test]
    async fn a_panic_ends_only_its_own_future() {
        let executor = InlineExecutor::default();
        let (done, told) = oneshot::channel();
        executor.execute(async { panic!("on purpose") });
        executor.execute(async move {
            tokio::task::yield_now().await;
            done.send(()).unwrap();
        });
        assert!(executor.driving(told).await.is_ok());
    }
}
