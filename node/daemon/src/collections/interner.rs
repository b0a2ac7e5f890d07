//! Shares equal values, such as the spec of a Deployment's replicas.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest, Sha256};

/// The table is not swept while it has fewer entries.
const SWEEP_MIN: usize = 64;

/// Values by a hash of their content. The hash is cryptographic, because values of different tenants meet here.
pub(crate) struct Interner<T: ?Sized>(Mutex<Table<T>>);

struct Table<T: ?Sized> {
    values: BTreeMap<[u8; 32], Weak<T>>,
    /// The number of entries at which those of dropped values are removed.
    sweep_at: usize,
}

impl<T: ?Sized> Interner<T> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Table { values: BTreeMap::new(), sweep_at: SWEEP_MIN }))
    }

    /// Replaces a value by an earlier one with the same JSON, if that is still in use.
    pub(crate) fn share(&self, value: &mut Arc<T>)
    where
        T: Serialize,
    {
        self.share_by(&serde_json::to_vec(&**value).expect("the value has only string keys"), value);
    }

    /// Replaces a value by an earlier one with the same `content`, which must describe all of it.
    pub(crate) fn share_by(&self, content: &[u8], value: &mut Arc<T>) {
        let key = Sha256::digest(content).into();
        let mut table = self.0.lock();
        if let Some(known) = table.values.get(&key).and_then(Weak::upgrade) {
            *value = known;
            return;
        }
        if table.values.len() >= table.sweep_at {
            table.values.retain(|_, value| value.strong_count() > 0);
            table.sweep_at = SWEEP_MIN.max(2 * table.values.len());
        }
        table.values.insert(key, Arc::downgrade(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_shared_and_dropped_ones_are_forgotten() {
        let interner = Interner::new();
        let shared = |number: usize| {
            let mut value = Arc::new(number);
            interner.share(&mut value);
            value
        };
        let kept = shared(0);
        (1..10 * SWEEP_MIN).for_each(|number| assert_eq!(*shared(number), number));
        assert!(Arc::ptr_eq(&kept, &shared(0)));
        assert!(interner.0.lock().values.len() <= SWEEP_MIN);
    }
}
