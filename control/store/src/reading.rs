//! A read guard that a thread can take again while it holds one.
//!
//! A waiting writer blocks new readers, so that they cannot starve it. A thread that read twice would then deadlock.

use parking_lot::{RwLock, RwLockReadGuard};
use std::cell::Cell;
use std::ops::Deref;

thread_local! {
    /// The number of guards of this thread. A guard cannot move to another.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// Shared access to a value, which blocks its writers.
pub struct Reading<'a, T>(RwLockReadGuard<'a, T>);

impl<'a, T> Reading<'a, T> {
    pub(crate) fn of(lock: &'a RwLock<T>) -> Self {
        let is_nested = HELD.replace(HELD.get() + 1) > 0;
        Self(if is_nested { lock.read_recursive() } else { lock.read() })
    }
}

impl<T> Deref for Reading<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Drop for Reading<'_, T> {
    fn drop(&mut self) {
        HELD.set(HELD.get() - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_reads_twice_while_a_writer_waits() {
        let lock = RwLock::new(1);
        std::thread::scope(|scope| {
            let first = Reading::of(&lock);
            // It gives up, so that a deadlock ends as a failure.
            let writer = scope.spawn(|| lock.try_write_for(std::time::Duration::from_secs(30)).is_some());
            while lock.try_read().is_some() {
                std::thread::yield_now();
            }
            assert_eq!(*Reading::of(&lock), *first);
            drop(first);
            assert!(writer.join().unwrap());
        });
        assert_eq!(HELD.get(), 0);
    }
}
