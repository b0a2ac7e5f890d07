//! Decides when a program is compiled.
//!
//! Small and large programs have separate lanes, so a small one never waits for a large one. Optimization of a program
//! that already runs happens only while both lanes are empty, and is canceled as soon as a first compile arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// The file size from which a program is large. Optimizing takes about one processor second for each MiB.
const LARGE_PROGRAM_BYTES: u64 = 2 << 20;

/// The lane of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Large,
}

impl Size {
    pub(crate) fn of(bytes: u64) -> Self {
        if bytes < LARGE_PROGRAM_BYTES { Self::Small } else { Self::Large }
    }
}

/// Each lane runs one compiler at a time: it uses all cores and, for 12 MiB, 370 MB of memory. The programs that wait
/// are at most those of the node's Pods.
pub(crate) struct CompileQueue {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
    background: Arc<Semaphore>,
    demand: Mutex<Demand>,
    idle: Notify,
}

#[derive(Default)]
struct Demand {
    /// First compiles that are running or waiting.
    first_compiles: usize,
    /// Cancels the latest optimization.
    optimization: Cancellation,
}

/// Asks a compiler to stop.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    pub(crate) fn is_requested(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The right to compile a program for the first time.
pub(crate) struct Turn {
    queue: Arc<CompileQueue>,
    permit: Option<OwnedSemaphorePermit>,
}

/// The right to optimize a program, until it is canceled.
pub(crate) struct BackgroundTurn {
    pub(crate) cancellation: Cancellation,
    _permit: OwnedSemaphorePermit,
}

impl CompileQueue {
    pub(crate) fn new() -> Arc<Self> {
        let [small, large, background] = [(); 3].map(|()| Arc::new(Semaphore::new(1)));
        Arc::new(Self { small, large, background, demand: Mutex::default(), idle: Notify::new() })
    }

    /// Waits for the lane of this size. Calls `queued` first if it is taken.
    pub(crate) async fn turn(self: &Arc<Self>, size: Size, queued: impl FnOnce()) -> Turn {
        self.demand.lock().first_compiles += 1;
        let mut turn = Turn { queue: self.clone(), permit: None };
        self.cancel_optimization();
        let lane = if size == Size::Small { &self.small } else { &self.large };
        turn.permit = lane.clone().try_acquire_owned().ok();
        if turn.permit.is_none() {
            queued();
            turn.permit = Some(lane.clone().acquire_owned().await.expect("the semaphore is never closed"));
        }
        turn
    }

    /// Stops the optimization that is running, if any.
    pub(crate) fn cancel_optimization(&self) {
        self.demand.lock().optimization.0.store(true, Ordering::Relaxed);
    }

    /// Waits until nothing else is being compiled or waits for that.
    pub(crate) async fn background_turn(&self) -> BackgroundTurn {
        let permit = self.background.clone().acquire_owned().await.expect("the semaphore is never closed");
        loop {
            {
                let mut demand = self.demand.lock();
                if demand.first_compiles == 0 {
                    demand.optimization = Cancellation::default();
                    return BackgroundTurn { cancellation: demand.optimization.clone(), _permit: permit };
                }
            }
            // Only the holder of the permit waits here, and a notification before this line is stored.
            self.idle.notified().await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queue.demand.lock().first_compiles -= 1;
        self.queue.idle.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_program_waits_only_for_those_of_its_own_size() {
        let (queue, queued) = (CompileQueue::new(), Cell::new(0));
        let turn = |size| queue.turn(size, || queued.set(queued.get() + 1));
        let large = turn(Size::Large).await;
        assert!(turn(Size::Small).now_or_never().is_some());
        assert_eq!(queued.get(), 0);
        let mut second = Box::pin(turn(Size::Large));
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(queued.get(), 1);
        drop(large);
        assert!(second.now_or_never().is_some());
    }

    #[tokio::test]
    async fn optimization_gives_way_to_every_first_compile() {
        let queue = CompileQueue::new();
        for size in [Size::Small, Size::Large] {
            let optimization = queue.background_turn().await;
            assert!(!optimization.cancellation.is_requested());
            let first = queue.turn(size, || panic!("it was queued")).now_or_never().unwrap();
            assert!(optimization.cancellation.is_requested());
            drop(optimization);
            // One that gives up waiting does not count any more.
            assert!(queue.turn(size, || {}).now_or_never().is_none());
            let mut next = Box::pin(queue.background_turn());
            assert!((&mut next).now_or_never().is_none());
            drop(first);
            assert!(next.now_or_never().is_some());
        }
    }
}
