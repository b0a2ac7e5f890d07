//! Measures the heap memory that a node holds for each guest.
//!
//! A thread works for at most one [`Owner`] at a time. The global [`Allocator`] marks each block with that owner, and
//! counts it until it is freed, on whichever thread. This covers code that knows nothing of limits, such as Wasmtime's
//! own resources. A [`Ledger`] sums the owners of one container.
//!
//! Invariants:
//! * An allocation never fails because of a limit. Callers read the counts and enforce limits where they can fail.
//! * A block without an owner takes no extra space, unless its alignment is above 8 bytes.
//! * A new task or thread has no owner unless it is given one, as by [`inherit`].
//! * Without the allocator, all counts of bytes stay at zero.

mod allocator;
mod ledger;
mod owner;
mod tag;
#[cfg(test)]
mod tests;

pub use allocator::{Allocator, adopt, is_installed};
pub use ledger::{Allowance, Kind, Ledger};
pub use owner::{Owned, Owner, inherit, is_over_limit, with_owner};
