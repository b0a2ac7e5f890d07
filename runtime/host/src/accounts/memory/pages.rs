//! Charges a waiting instance only for the pages that it has written.
//!
//! Most of a JavaScript or Python instance is a copy-on-write image that all instances share. A running instance can write
//! to all of it at any moment, so it takes its whole size again before it runs.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::host::Budget;
use super::{MemoryAccount, MemoryMeter, OutOfMemory, UNCOUNTED_BYTES};

/// Smaller instances are always charged in full. That includes most programs in Rust and C.
const INSTANCE_BYTES_MIN: u64 = 4 << 20;
/// The part of a memory that is examined, which takes up to a millisecond. The rest is charged in full.
const EXAMINED_BYTES_MAX: usize = 256 << 20;

/// The pages of one instance, shared by its meter and the task that calls it.
#[derive(Debug)]
pub struct Pages {
    account: Arc<MemoryAccount>,
    /// A linear memory may move when it grows beyond this.
    reservation: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Addresses within one linear memory; empty while they are unknown.
    memory: Range<usize>,
    /// Copies of the meter's fields, which is out of reach during a call.
    held: u64,
    set_aside: u64,
    released: Released,
}

/// The memory that a waiting instance has released.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Released {
    pub(super) container: u64,
    pub(super) node: u64,
}

impl MemoryMeter {
    /// Returns the pages of a handler's instance, if it is large enough to gain from releasing them. `reservation` is
    /// the address space that its engine reserves for a linear memory.
    pub fn watch_pages(&mut self, reservation: u64) -> Option<Arc<Pages>> {
        if self.pages.is_none() && self.held >= INSTANCE_BYTES_MIN && self.budget != Budget::Probes {
            let account = self.host.account.clone();
            self.pages = Some(Arc::new(Pages { account, reservation, state: Mutex::default() }));
            self.update_pages();
        }
        self.pages.clone()
    }

    pub(crate) fn pages(&self) -> Option<Arc<Pages>> {
        self.pages.clone()
    }

    pub(super) fn update_pages(&self) {
        if let Some(pages) = &self.pages {
            let mut state = pages.state.lock();
            (state.held, state.set_aside) = (self.held, self.set_aside);
        }
    }
}

impl Pages {
    /// Records where a linear memory of the instance is.
    pub(crate) fn locate(&self, memory: &[u8]) {
        let start = memory.as_ptr().addr();
        self.state.lock().memory = start..start + memory.len().min(EXAMINED_BYTES_MAX);
    }

    pub(super) fn note_growth(&self, desired: usize) {
        if desired as u64 > self.reservation {
            self.state.lock().memory = 0..0;
        }
    }

    /// Gives back what the instance has not written. It must not run again before [`Self::retake`] has succeeded.
    pub fn release(&self) {
        let mut state = self.state.lock();
        let size = state.memory.len() as u64;
        let Some(written) = written_bytes(state.memory.clone()).filter(|_| size > 0) else { return };
        let unwritten = size.saturating_sub(written);
        let node = unwritten.min(state.held.saturating_sub(UNCOUNTED_BYTES));
        state.released = Released { container: unwritten + state.set_aside, node };
        self.account.released.fetch_add(state.released.container, Ordering::Relaxed);
        self.account.give_back(state.released.container);
        self.account.node.give_back(node);
    }

    /// Waits until the instance has its whole size again. Fails if the written pages of others leave no room in time.
    pub async fn retake(&self, deadline: Instant) -> Result<(), OutOfMemory> {
        let bytes = self.state.lock().released.container;
        if bytes == 0 {
            return Ok(());
        }
        loop {
            let mut freed = pin!(self.account.outer().freed.notified());
            freed.as_mut().enable();
            let Err(refusal) = self.account.take(bytes) else { break };
            timeout_at(deadline, freed).await.map_err(|_| refusal)?;
        }
        self.account.node.take(self.end_release().node).await;
        Ok(())
    }

    pub(super) fn end_release(&self) -> Released {
        let released = std::mem::take(&mut self.state.lock().released);
        self.account.released.fetch_sub(released.container, Ordering::Relaxed);
        released
    }
}

/// Returns how many bytes of these addresses are in private pages of this process, resident or swapped. Returns `None` if
/// the kernel does not tell.
pub fn written_bytes(addresses: Range<usize>) -> Option<u64> {
    // The bits of an entry of `pagemap`.
    const PRESENT: u64 = 1 << 63;
    const SWAPPED: u64 = 1 << 62;
    const FILE: u64 = 1 << 61;
    static PAGEMAP: OnceLock<File> = OnceLock::new();
    let pagemap = match PAGEMAP.get() {
        Some(file) => file,
        None => File::open("/proc/self/pagemap").map(|file| PAGEMAP.get_or_init(|| file)).ok()?,
    };
    let page_bytes = rustix::param::page_size();
    let mut entries = [[0; 8]; 512];
    let end = addresses.end.div_ceil(page_bytes);
    let mut written = 0;
    for first in (addresses.start / page_bytes..end).step_by(entries.len()) {
        let count = entries.len().min(end - first);
        pagemap.read_exact_at(entries[..count].as_flattened_mut(), first as u64 * 8).ok()?;
        let flags = entries[..count].iter().map(|entry| u64::from_ne_bytes(*entry));
        written += flags.filter(|flags| flags & (PRESENT | SWAPPED) != 0 && flags & FILE == 0).count();
    }
    Some((written * page_bytes) as u64)
}
