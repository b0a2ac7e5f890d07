//! Field ownership (`metadata.managedFields`) and server-side apply.
//!
//! Each field manager has one entry: its name, its operation (apply or update) and its set of fields ([`set`]).
//! [`track`] updates the entries after any write. [`apply`] merges a configuration into an object, removes the fields
//! that its manager no longer specifies, and rejects changes to fields that others own. Both traverse objects with the
//! schema table ([`walk`]), which defines the keys of list entries.
//!
//! Invariants: objects are in normal form; configurations are as their author wrote them. An object without entries is
//! not tracked until its first apply.

mod managers;
mod merge;
mod set;
mod walk;

pub use managers::{Applied, Conflict, Manager, Refusal, apply, is_tracked, is_unchanged, track};
pub use merge::merge;
