//! The sums over a container's owners.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Host memory that counts toward no limit: enough for the state of a few instances and for CA certificates.
const FREE_BYTES: u64 = 1 << 20;

/// The party that decides how long memory is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The guest does, so it traps when it holds too much.
    Guest,
    /// The peer of a socket does, so too much only slows the container's sockets down.
    Buffers,
}

/// The host memory of one container.
#[derive(Debug)]
pub struct Ledger {
    bytes: [AtomicI64; 2],
    allowances: AtomicU64,
    limit: AtomicU64,
    ceiling: AtomicU64,
}

/// Exempts some bytes of [`Kind::Guest`] from the limit until it is dropped.
#[derive(Debug)]
pub struct Allowance {
    ledger: Arc<Ledger>,
    bytes: u64,
}

impl Ledger {
    pub fn new(limit: u64) -> Arc<Self> {
        let [allowances, limit, ceiling] = [0, limit, limit].map(AtomicU64::new);
        Arc::new(Self { bytes: Default::default(), allowances, limit, ceiling })
    }

    /// Returns the container's memory limit.
    pub fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    /// Sets the container's limit, and the [limited bytes](Self::limited_bytes) above which background work stops.
    pub fn set_limits(&self, limit: u64, ceiling: u64) {
        for (field, value) in [(&self.limit, limit), (&self.ceiling, ceiling)] {
            // They rarely change, and many threads read them.
            if field.load(Ordering::Relaxed) != value {
                field.store(value, Ordering::Relaxed);
            }
        }
    }

    pub fn bytes(&self, kind: Kind) -> u64 {
        self.bytes[kind as usize].load(Ordering::Relaxed).max(0).unsigned_abs()
    }

    /// Returns the bytes of [`Kind::Guest`] that count toward the limit.
    pub fn limited_bytes(&self) -> u64 {
        self.bytes(Kind::Guest).saturating_sub(FREE_BYTES + self.allowances.load(Ordering::Relaxed))
    }

    /// Returns the bytes of buffers and of used allowances.
    pub fn socket_bytes(&self) -> u64 {
        self.bytes(Kind::Buffers) + self.allowances.load(Ordering::Relaxed).min(self.bytes(Kind::Guest))
    }

    /// Grants an allowance, unless all of them together would exceed `total_max`.
    pub fn allow(self: &Arc<Self>, bytes: u64, total_max: u64) -> Option<Allowance> {
        let add = |total: u64| Some(total + bytes).filter(|total| *total <= total_max);
        self.allowances.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Allowance { ledger: self.clone(), bytes })
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.limited_bytes() > self.ceiling.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, kind: Kind, bytes: i64) {
        self.bytes[kind as usize].fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.ledger.allowances.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
