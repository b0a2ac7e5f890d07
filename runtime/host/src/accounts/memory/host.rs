//! Applies a container's limit to the host memory that the allocator has measured for it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use dhow_heap::Ledger;
use parking_lot::Mutex;

use super::idle::Idle;
use super::{MemoryAccount, OutOfMemory, UNLIMITED};

/// Measured memory is rounded down to this, so that most checks write nothing.
const STEP_BYTES: u64 = 256 << 10;
/// The most that a container may hold for results beyond its limit, which is the size of the largest result.
const ALLOWANCE_BYTES_MAX: u64 = 128 << 20;

/// The relation of host memory to the container's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Budget {
    /// It shares the limit with linear memory.
    Shared,
    /// It has a limit of the same size. This is for handlers, whose instances set aside the whole limit under load.
    Separate,
    /// The same for the messages of all triggers and subscriptions.
    Messages,
    /// The same for the node's probes and hooks while clients use all of the limit.
    Probes,
}

const BUDGETS: [Budget; 4] = [Budget::Shared, Budget::Separate, Budget::Messages, Budget::Probes];

/// The host memory of one container. It exists only while a meter or a charge does, so not for a dormant container.
#[derive(Debug)]
pub(super) struct HostMemory {
    pub(super) account: Arc<MemoryAccount>,
    books: [Book; BUDGETS.len()],
    /// When a handler last found too little host memory.
    short_at: Mutex<Option<Instant>>,
    pub(super) idle: Idle,
}

/// The counts of one [`Budget`].
#[derive(Debug)]
struct Book {
    ledger: Arc<Ledger>,
    /// Serializes changes to the fields below.
    changing: Mutex<()>,
    /// The sum of explicit charges. They describe memory that is also measured, so the larger of the two counts.
    charged: AtomicU64,
    /// The highest sum so far. A result is still measured while it is copied into the guest, after its charge has ended.
    charged_peak: AtomicU64,
    /// Bytes that have been granted within the limit.
    granted: AtomicU64,
    /// Bytes that the node counts, including sockets and any excess.
    reported: AtomicU64,
}

impl Book {
    fn new(limit: u64) -> Self {
        let [charged, charged_peak, granted, reported] = [0; 4].map(AtomicU64::new);
        Self { ledger: Ledger::new(limit), changing: Mutex::new(()), charged, charged_peak, granted, reported }
    }

    fn measured(&self) -> u64 {
        round(self.ledger.limited_bytes())
    }

    fn needed(&self) -> u64 {
        self.measured().max(self.charged.load(Ordering::Relaxed))
    }

    fn sockets(&self) -> u64 {
        round(self.ledger.socket_bytes())
    }
}

fn round(bytes: u64) -> u64 {
    bytes - bytes % STEP_BYTES
}

impl HostMemory {
    pub(super) fn of(account: &Arc<MemoryAccount>) -> Arc<Self> {
        let mut slot = account.host.lock();
        slot.upgrade().unwrap_or_else(|| {
            let books = [account.effective_limit().unwrap_or(UNLIMITED); BUDGETS.len()].map(Book::new);
            let host =
                Arc::new(Self { account: account.clone(), books, short_at: Mutex::default(), idle: Idle::default() });
            *slot = Arc::downgrade(&host);
            host
        })
    }

    pub(super) fn ledger(&self, budget: Budget) -> &Arc<Ledger> {
        &self.book(budget).ledger
    }

    /// Updates the accounts to the measurements. Fails if these exceed the limit.
    pub(super) fn settle(&self, budget: Budget) -> Result<(), OutOfMemory> {
        let book = self.book(budget);
        self.update_limits(budget);
        let needed = book.needed();
        if needed.saturating_sub(self.allowance(budget, 0)) == book.granted.load(Ordering::Relaxed)
            && needed + book.sockets() == book.reported.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let granted = {
            let _changing = book.changing.lock();
            let needed = book.needed();
            self.report(budget, needed + book.sockets());
            self.grant(budget, needed.saturating_sub(self.allowance(budget, 0)))
        };
        // Otherwise the guest traps, which frees its memory.
        if granted.is_ok() {
            self.account.node.reclaim_excess();
        }
        granted
    }

    /// Changes one explicit charge, unless it grows and the container or the node has no room.
    pub(super) fn change_charge(&self, budget: Budget, (old, new): (u64, u64)) -> bool {
        let book = self.book(budget);
        let _changing = book.changing.lock();
        let charged = (book.charged.load(Ordering::Relaxed) - old).saturating_add(new);
        let needed = charged.max(book.measured());
        let more = (needed + book.sockets()).saturating_sub(book.reported.load(Ordering::Relaxed));
        let limited = needed.saturating_sub(self.allowance(budget, charged));
        let fits = more <= self.account.node.spare() && self.grant(budget, limited).is_ok();
        if new > old && !fits {
            return false;
        }
        book.charged.store(charged, Ordering::Relaxed);
        book.charged_peak.fetch_max(charged, Ordering::Relaxed);
        self.update_limits(budget);
        self.report(budget, needed + book.sockets());
        true
    }

    /// Returns the bytes that do not count toward the limit, if the charges rise to `charged`. The guest's copy of a result
    /// is at least half as large as the host's, so twice the limit suffices for any result that the guest can hold.
    pub(super) fn allowance(&self, budget: Budget, charged: u64) -> u64 {
        let charged = charged.max(self.book(budget).charged_peak.load(Ordering::Relaxed));
        if charged == 0 || !self.account.node.allows_results.load(Ordering::Relaxed) {
            return 0;
        }
        charged.min(self.limit().saturating_mul(2)).min(ALLOWANCE_BYTES_MAX)
    }

    /// Returns the measured bytes of handlers that no explicit charge covers.
    pub(super) fn uncharged(&self) -> u64 {
        let book = self.book(Budget::Separate);
        book.measured().saturating_sub(book.charged.load(Ordering::Relaxed))
    }

    pub(super) fn note_shortage(&self) {
        *self.short_at.lock() = Some(Instant::now());
    }

    pub(super) fn was_short_within(&self, time: Duration) -> bool {
        self.short_at.lock().is_some_and(|at| at.elapsed() <= time)
    }

    /// Settles all budgets, and returns the bytes that are not part of [`MemoryAccount::held`].
    pub(super) fn additional(&self) -> u64 {
        for budget in BUDGETS {
            // A guest that is over its limit traps at its next call.
            self.settle(budget).ok();
        }
        self.reported()
    }

    fn reported(&self) -> u64 {
        let reported: u64 = self.books.iter().map(|book| book.reported.load(Ordering::Relaxed)).sum();
        reported.saturating_sub(self.book(Budget::Shared).granted.load(Ordering::Relaxed))
    }

    /// Returns the same without settling, in two parts: all but socket buffers, and those.
    pub(super) fn blamed(&self) -> (u64, u64) {
        let sockets = self.books.iter().map(Book::sockets).sum();
        (self.reported().saturating_sub(sockets), sockets)
    }

    pub(super) fn limit(&self) -> u64 {
        self.account.effective_limit().unwrap_or(UNLIMITED)
    }

    /// Tells the ledger how much work in the background may allocate.
    pub(super) fn update_limits(&self, budget: Budget) {
        let book = self.book(budget);
        let limit = self.limit();
        let linear = if budget == Budget::Shared && limit != UNLIMITED {
            self.account.held().saturating_sub(book.granted.load(Ordering::Relaxed))
        } else {
            0
        };
        // A charged buffer may have as much spare capacity again. Its charge is to fail first, with a better message.
        let slack = book.charged.load(Ordering::Relaxed) + self.allowance(budget, 0) + STEP_BYTES;
        book.ledger.set_limits(limit, limit.saturating_sub(linear).saturating_add(slack));
    }

    fn book(&self, budget: Budget) -> &Book {
        &self.books[budget as usize]
    }

    fn grant(&self, budget: Budget, bytes: u64) -> Result<(), OutOfMemory> {
        let granted = &self.book(budget).granted;
        let held = granted.load(Ordering::Relaxed);
        match budget {
            Budget::Shared if bytes > held => {
                self.account.take(bytes - held)?;
                self.account.add_lasting(bytes - held);
            }
            Budget::Shared if bytes < held => {
                self.account.remove_lasting(held - bytes);
                self.account.give_back(held - bytes);
            }
            Budget::Shared => {}
            _ if bytes > held.max(self.limit()) => {
                if budget == Budget::Separate {
                    self.note_shortage();
                }
                return Err(OutOfMemory { limit: self.limit(), held, wanted: bytes - held });
            }
            _ => {}
        }
        granted.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn report(&self, budget: Budget, bytes: u64) {
        let before = self.book(budget).reported.swap(bytes, Ordering::Relaxed);
        if bytes > before {
            self.account.node.held.fetch_add(bytes - before, Ordering::Relaxed);
        } else {
            self.account.node.give_back(before - bytes);
        }
    }
}

impl Drop for HostMemory {
    fn drop(&mut self) {
        for budget in BUDGETS {
            let _always_fits = self.grant(budget, 0);
            self.report(budget, 0);
        }
        // The weak pointer would keep this allocation.
        let mut slot = self.account.host.lock();
        if slot.strong_count() == 0 {
            *slot = Weak::new();
        }
    }
}
