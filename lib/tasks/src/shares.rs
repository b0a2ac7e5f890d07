//! A pool of places that namespaces share by the rule of [`is_within_share`].

use dhow_types::is_within_share;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The pool. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Shares(Arc<Mutex<Pool>>);

#[derive(Debug)]
struct Pool {
    free: usize,
    /// Only namespaces that hold a place.
    held: BTreeMap<Arc<str>, usize>,
}

/// One place, which is freed when this is dropped.
#[derive(Debug)]
pub struct Share {
    pool: Shares,
    namespace: Arc<str>,
}

impl Shares {
    /// A pool of so many places.
    pub fn new(places: usize) -> Self {
        Self(Arc::new(Mutex::new(Pool { free: places, held: BTreeMap::new() })))
    }

    /// Takes a place, unless the namespace has used up its share.
    pub fn take(&self, namespace: &str) -> Option<Share> {
        let mut pool = self.lock();
        let known = pool.held.get_key_value(namespace).map(|(namespace, held)| (namespace.clone(), *held));
        let (namespace, held) = known.unwrap_or_else(|| (namespace.into(), 0));
        if !is_within_share(held, pool.free) {
            return None;
        }
        pool.free -= 1;
        pool.held.insert(namespace.clone(), held + 1);
        Some(Share { pool: self.clone(), namespace })
    }

    /// The number of places that a namespace holds.
    pub fn held(&self, namespace: &str) -> usize {
        self.lock().held.get(namespace).copied().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, Pool> {
        self.0.lock()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut pool = self.pool.lock();
        pool.free += 1;
        match pool.held.get_mut(&self.namespace) {
            Some(held) if *held > 1 => *held -= 1,
            _ => drop(pool.held.remove(&self.namespace)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_namespace_leaves_places_for_the_next() {
        let pool = Shares::new(512);
        let take_all = |namespace| std::iter::from_fn(|| pool.take(namespace)).collect::<Vec<_>>();
        let taken = ["a", "b", "c", "d", "e", "f"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [384, 96, 24, 6, 2, 0]);
        drop(taken);
        assert!(pool.lock().held.is_empty());
        assert_eq!(take_all("f").len(), 384);
    }
}
