//! The rule by which namespaces share a pool, so that none of them can use it up.
//!
//! A namespace gets another place only while it holds fewer than three times as many as are free. Alone it can take
//! three quarters of the pool, the next one three quarters of the rest, and so on. Unlike fixed shares, this needs no
//! knowledge of how many namespaces there are.

/// Whether a namespace that holds `held` places may take one of the `free` ones.
pub fn is_within_share(held: usize, free: usize) -> bool {
    held < free.saturating_mul(3)
}
