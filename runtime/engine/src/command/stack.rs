//! Counts the deep part of a command's stack toward its memory limit. Stacks are mapped, so no allocator sees them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use dhow_host::{Guest, MemoryAccount, MemoryMeter, written_bytes};
use tokio::time::timeout;
use wasmtime::{CallHook, Engine, ResourceLimiterAsync};

/// The part that is not counted, which is the whole stack of other instances.
const FREE_BYTES: usize = 512 << 10;
/// The time from a command's activity to the next measurement.
const DELAY: Duration = Duration::from_millis(500);

/// The stack of one instance.
pub(super) struct Stack {
    /// The address of the instance's first frame, once it has run.
    top: Arc<AtomicUsize>,
    size: usize,
    account: Arc<MemoryAccount>,
}

impl Stack {
    pub(super) fn new(engine: &Engine, guest: &Guest) -> Self {
        Self { top: Arc::default(), size: engine.get_max_wasm_stack(), account: guest.services.memory.clone() }
    }

    /// Returns the call hook that finds the stack.
    pub(super) fn observer(&self) -> impl Fn(CallHook) + Send + Sync + use<> {
        let top = self.top.clone();
        move |transition| {
            if matches!(transition, CallHook::CallingWasm) {
                // The hook runs on the instance's stack.
                top.fetch_max((&raw const transition).addr(), Ordering::Relaxed);
            }
        }
    }

    /// Runs the instance, and fails if its stack does not fit into the limit.
    pub(super) async fn count<T>(
        self,
        mut call: Pin<&mut impl Future<Output = wasmtime::Result<T>>>,
    ) -> wasmtime::Result<T> {
        let mut meter = None;
        let mut counted = 0;
        loop {
            if let Ok(result) = timeout(DELAY, &mut call).await {
                return result;
            }
            let top = self.top.load(Ordering::Relaxed);
            let written = written_bytes(top.saturating_sub(self.size)..top.saturating_sub(FREE_BYTES)).unwrap_or(0);
            // The range ends within a page.
            let written = if self.size > FREE_BYTES { written as usize } else { 0 };
            if written > counted {
                let meter = meter.get_or_insert_with(|| Box::new(MemoryMeter::new(self.account.clone())));
                meter.memory_growing(counted, written, None).await?;
                counted = written;
            } else {
                // An idle command needs no timer: the next wake-up is its own.
                let mut is_first = true;
                poll_fn(|_| if std::mem::take(&mut is_first) { Poll::Pending } else { Poll::Ready(()) }).await;
            }
        }
    }
}
