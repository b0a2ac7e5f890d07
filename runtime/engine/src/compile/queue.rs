//! Decides when a program is compiled.
//!
//! Small and large programs have separate lanes, so a small one never waits for a large one. Optimization of a program
//! that already runs happens only while both lanes are empty, and is canceled as soon as a first compile arrives.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dhow_runtime_contract::code::LARGE_PROGRAM_BYTES;
use dhow_tasks::{Share, Shares};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::compile::limits::has_raised_limits;
use crate::compile::program::LoadError;

/// Compilers of one lane. A namespace has at most one, so that its costliest program does not delay another namespace.
const LANE_COMPILERS_MAX: usize = 2;

/// The lane of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Large,
}

impl Size {
    /// Reads the headers of a program's sections. Blocks.
    pub(crate) fn of(wasm: &Path) -> Result<Self, LoadError> {
        let failed = |source| LoadError::Io { path: wasm.to_owned(), source };
        let file = File::open(wasm).map_err(failed)?;
        let bytes = file.metadata().map_err(failed)?.len();
        let is_large = bytes >= LARGE_PROGRAM_BYTES || has_raised_limits(&file, bytes);
        Ok(if is_large { Self::Large } else { Self::Small })
    }
}

/// A compiler uses all cores and, for 12 MiB, 370 MB of memory. The programs that wait are at most those of the node's
/// containers, and namespaces take turns.
pub(crate) struct CompileQueue {
    small: Shares,
    large: Shares,
    background: Shares,
    demand: Mutex<Demand>,
    idle: Notify,
}

#[derive(Default)]
struct Demand {
    /// First compiles that are running or waiting.
    first_compiles: usize,
    /// Cancels the latest optimization.
    optimization: CompileJob,
    is_background_closed: bool,
}

/// Stops the compiler processes of one program, and adds up their processor time.
#[derive(Clone, Debug, Default)]
pub(crate) struct CompileJob {
    canceled: Arc<AtomicBool>,
    cpu_ms: Arc<AtomicU64>,
}

impl CompileJob {
    pub(crate) fn is_canceled(&self) -> bool {
        self.canceled.load(Ordering::Relaxed)
    }

    pub(crate) fn add_cpu_time(&self, time: Duration) {
        self.cpu_ms.fetch_add(time.as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        Duration::from_millis(self.cpu_ms.load(Ordering::Relaxed))
    }
}

/// The right to compile a program for the first time.
pub(crate) struct Turn {
    queue: Arc<CompileQueue>,
    permit: Option<Share>,
}

/// The right to optimize a program, until it is canceled.
pub(crate) struct BackgroundTurn {
    pub(crate) job: CompileJob,
    _permit: Share,
}

impl CompileQueue {
    pub(crate) fn new() -> Arc<Self> {
        let [small, large, background] = [LANE_COMPILERS_MAX, LANE_COMPILERS_MAX, 1].map(|max| Shares::capped(max, 1));
        Arc::new(Self { small, large, background, demand: Mutex::default(), idle: Notify::new() })
    }

    /// Waits for the lane of this size. Calls `queued` first if it is taken.
    pub(crate) async fn turn(self: &Arc<Self>, namespace: &str, size: Size, queued: impl FnOnce()) -> Turn {
        self.demand.lock().first_compiles += 1;
        let mut turn = Turn { queue: self.clone(), permit: None };
        self.cancel_optimization();
        let lane = if size == Size::Small { &self.small } else { &self.large };
        turn.permit = lane.take(namespace);
        if turn.permit.is_none() {
            queued();
            turn.permit = Some(lane.wait(namespace).await);
        }
        turn
    }

    /// Gives no further turns to optimizations.
    pub(crate) fn close_background(&self) {
        self.demand.lock().is_background_closed = true;
    }

    pub(crate) fn is_background_closed(&self) -> bool {
        self.demand.lock().is_background_closed
    }

    /// Stops the optimization that is running, if any.
    pub(crate) fn cancel_optimization(&self) {
        self.demand.lock().optimization.canceled.store(true, Ordering::Relaxed);
    }

    /// Waits until nothing else is being compiled or waits for that.
    pub(crate) async fn background_turn(&self, namespace: &str) -> BackgroundTurn {
        let permit = self.background.wait(namespace).await;
        loop {
            {
                let mut demand = self.demand.lock();
                if demand.first_compiles == 0 && !demand.is_background_closed {
                    demand.optimization = CompileJob::default();
                    return BackgroundTurn { job: demand.optimization.clone(), _permit: permit };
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
    async fn a_program_waits_only_for_those_of_its_own_size_and_namespace() {
        let queue = CompileQueue::new();
        let queued = Cell::new(0);
        let turn = |size| queue.turn("a", size, || queued.set(queued.get() + 1));
        let large = turn(Size::Large).await;
        assert!(turn(Size::Small).now_or_never().is_some());
        assert_eq!(queued.get(), 0);
        let mut second = Box::pin(turn(Size::Large));
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(queued.get(), 1);
        assert!(queue.turn("b", Size::Large, || panic!("another namespace was queued")).now_or_never().is_some());
        drop(large);
        assert!(second.now_or_never().is_some());
    }

    #[tokio::test]
    async fn optimization_gives_way_to_every_first_compile() {
        let queue = CompileQueue::new();
        for size in [Size::Small, Size::Large] {
            let optimization = queue.background_turn("a").await;
            assert!(!optimization.job.is_canceled());
            let first = queue.turn("a", size, || panic!("it was queued")).now_or_never().unwrap();
            assert!(optimization.job.is_canceled());
            drop(optimization);
            // One that gives up waiting does not count any more.
            assert!(queue.turn("a", size, || {}).now_or_never().is_none());
            let mut next = Box::pin(queue.background_turn("a"));
            assert!((&mut next).now_or_never().is_none());
            drop(first);
            assert!(next.now_or_never().is_some());
        }
    }
}
