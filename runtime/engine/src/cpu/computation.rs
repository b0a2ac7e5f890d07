//! Measures how long an instance has computed without calling the host, and finds out where.
//!
//! A call to the host only increments a counter. The rest happens at ticks, which most requests never see.

use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};

use dhow_runtime_contract::Computation;
use parking_lot::Mutex;
use wasmtime::CallHook;

/// The CPU time of the first backtrace. Another follows each time that the computation has doubled.
const FIRST_TRACE_NS: u64 = 1_000_000_000;

/// The instance of a container that has most recently been found in a long computation.
#[derive(Default)]
pub(crate) struct ComputationSlot(Mutex<Weak<ComputationWatch>>);

/// The computation of one instance.
#[derive(Default)]
pub(crate) struct ComputationWatch {
    /// How often the guest has left its own code since the last tick. Wasmtime enters a tick as it enters a call to the
    /// host, so a tick finds 1 if nothing else has happened. Only the guest's thread writes it.
    exits: AtomicU8,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    cpu_ns: u64,
    /// The last backtrace, and the CPU time at which it was taken.
    traced: Option<Box<Computation>>,
    /// A reader has seen one exit, and no tick has followed yet.
    is_in_doubt: bool,
}

impl ComputationWatch {
    /// The Store's call hook.
    #[inline]
    pub(crate) fn on_call(&self, transition: CallHook) {
        if transition.entering_host() {
            self.exits.store(self.exits.load(Ordering::Relaxed).saturating_add(1), Ordering::Relaxed);
        }
    }

    /// The Store's epoch callback. `spent_ns` measures the CPU time since the last tick, and `trace` takes a backtrace.
    pub(crate) fn on_tick(
        self: &Arc<Self>,
        slot: &ComputationSlot,
        spent_ns: impl FnOnce() -> u64,
        trace: impl FnOnce() -> Computation,
    ) {
        let mut progress = self.progress.lock();
        if self.exits.swap(0, Ordering::Relaxed) > 1 {
            *progress = Progress::default();
            return;
        }
        progress.is_in_doubt = false;
        progress.cpu_ns += spent_ns();
        let cpu_ns = progress.cpu_ns;
        let due_ns = progress.traced.as_ref().map_or(FIRST_TRACE_NS, |traced| 2 * traced.cpu_ms * 1_000_000);
        // The first backtrace of a program reads its debug information, for which no reader should wait.
        drop(progress);
        if cpu_ns < FIRST_TRACE_NS {
            return;
        }
        if cpu_ns >= due_ns {
            let traced = Computation { cpu_ms: cpu_ns / 1_000_000, ..trace() };
            self.progress.lock().traced = Some(Box::new(traced));
        }
        // At each tick, because the instance in the slot may have ended.
        *slot.0.lock() = Arc::downgrade(self);
    }
}

impl ComputationSlot {
    /// Returns the computation, unless the instance has called the host or ended since.
    pub(crate) fn read(&self) -> Option<Computation> {
        let watch = self.0.lock().upgrade()?;
        let mut progress = watch.progress.lock();
        let has_ended = match watch.exits.load(Ordering::Relaxed) {
            0 => false,
            // This is the start of a tick, or a call that blocks. Only the latter is still there at the next reading.
            1 => std::mem::replace(&mut progress.is_in_doubt, true),
            _ => true,
        };
        let traced = progress.traced.as_deref().filter(|_| !has_ended)?;
        Some(Computation { cpu_ms: progress.cpu_ns / 1_000_000, ..traced.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays an instance: `t` is a tick after 1 s of CPU time, `c` a call to the host, `e` the end, and `?` a reading.
    /// Returns the seconds of each reading, and the number of backtraces.
    fn play(steps: &str) -> (String, usize) {
        let slot = ComputationSlot::default();
        let mut watch = Arc::<ComputationWatch>::default();
        let mut readings = String::new();
        let mut traces = 0;
        for step in steps.chars() {
            match step {
                't' => {
                    watch.on_call(CallHook::CallingHost);
                    let trace = || {
                        traces += 1;
                        Computation::default()
                    };
                    watch.on_tick(&slot, || 1_000_000_000, trace);
                    watch.on_call(CallHook::ReturningFromHost);
                }
                'c' => watch.on_call(CallHook::CallingHost),
                'e' => watch = Arc::default(),
                _ => readings += &slot.read().map_or("-".to_owned(), |it| (it.cpu_ms / 1000).to_string()),
            }
        }
        (readings, traces)
    }

    #[test]
    fn a_computation_lasts_until_the_host_is_called() {
        for (steps, readings, traces) in [
            ("?t?t?t??", "-1233", 2),
            ("ttttttttt?", "9", 4),
            ("ctctctct?", "-", 0),
            ("tttcc?", "-", 2),
            ("tttct?t?", "-1", 3),
            // The call blocks, so no tick follows.
            ("tttc???", "3--", 2),
            ("ttte?", "-", 2),
        ] {
            assert_eq!(play(steps), (readings.to_owned(), traces), "{steps}");
        }
    }
}
