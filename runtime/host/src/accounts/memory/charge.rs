//! Host memory that is held for a guest, such as a query result.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{MemoryAccount, MemoryMeter};

/// Bytes that count toward the limits of a container, its Pod and the node until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Arc<MemoryAccount>,
    bytes: u64,
}

impl MemoryMeter {
    /// An empty charge on the account of this meter. Handlers under a limit share a second account for their charges.
    pub fn charge(&self) -> Charge {
        let account = if self.lasting || !self.account.is_limited() {
            &self.account
        } else {
            self.account.calls.get_or_init(|| self.account.reserve())
        };
        Charge { account: account.clone(), bytes: 0 }
    }
}

impl Charge {
    /// Another, empty charge on the same account.
    pub fn another(&self) -> Self {
        Self { account: self.account.clone(), bytes: 0 }
    }

    pub fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Changes the amount. Returns `false`, without waiting, if there is no room for it.
    #[must_use]
    pub fn resize(&mut self, bytes: usize) -> bool {
        let (bytes, node) = (bytes as u64, &self.account.node);
        if bytes > self.bytes {
            let more = bytes - self.bytes;
            if node.held().saturating_add(more) > node.max.load(Ordering::Relaxed) || self.account.take(more).is_err() {
                return false;
            }
            node.held.fetch_add(more, Ordering::Relaxed);
        } else if bytes < self.bytes {
            self.account.give_back(self.bytes - bytes);
            node.give_back(self.bytes - bytes);
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let _always_fits = self.resize(0);
    }
}
