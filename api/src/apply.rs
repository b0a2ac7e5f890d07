//! Field ownership (`metadata.managedFields`) and server-side apply.
//!
//! Each field manager has one entry: its name, its operation (apply or update) and its set of fields ([`set`]).
//! [`track`] updates the entries after any write. [`apply`] merges a configuration into an object, removes the fields
//! that its manager no longer specifies, and rejects changes to fields that others own. Both traverse objects with the
//! schema table ([`walk`]), which defines the keys of list entries.
//!
//! An entry's paths refer to the API version in which its manager wrote. Objects are converted to that version before
//! they are compared with the entry. Entries of versions that no longer exist are dropped.
//!
//! Invariants: objects are in normal form; configurations are as their author wrote them. An object without entries is
//! not tracked until its first apply.

mod managers;
mod merge;
mod prune;
mod set;
mod walk;

pub use managers::{Applied, Conflict, Manager, Refusal, apply, is_tracked, is_unchanged, rename, track};
pub use merge::merge;
