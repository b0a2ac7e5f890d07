//! The replicated state of a cluster: the latest version of every object, one global revision, and recent changes for
//! watches.
//!
//! A [`Txn`] is the unit of replication: a few puts and deletes, each with a precondition ([`Expect`]).
//! [`State::apply`] applies it atomically, assigns it the next [`Revision`](dhow_types::Revision), and records one
//! [`Change`] per operation in the history. Reads are ranges over one ordered map, so paginated and unpaginated lists
//! use the same traversal.
//!
//! # Invariants
//!
//! * Equal transactions at equal indexes give equal states: no clock, randomness or hash order. Members compare
//!   [`State::hash`] to verify this.
//! * The revision increases by exactly one for each accepted, non-empty transaction, and at no other time.
//! * Objects are stored as the JSON text that clients sent, plus the few keys that selectors need. Trees are parsed on
//!   demand; `metadata.resourceVersion` is spliced into the text without serializing it again.
//! * Frequent writes (a binding, a status, one more Pod of a template) change the text in only a few places.
//! * There are no old versions beyond the bounded history: an older list is the current one with later changes undone.
//!
//! Deliberately absent: the meaning of kinds (see the gate), persistence (see the store), and authorization.
//!
//! # Memory
//!
//! An object costs its JSON text plus about 350 bytes: 210 for the object and its reference count, 11 for its map
//! entry, the name, the UID, and about 50 plus the text for each label, shared by all objects derived from one another.

mod hash;
mod history;
mod json;
mod key;
mod object;
mod readable;
mod state;
mod txn;
mod usage;
mod wire;

pub use history::{Change, Compacted, HistoryMax};
pub use key::Key;
pub use object::{Malformed, OBJECT_BYTES_MAX, Object};
pub use readable::{OBJECT_DEPTH_MAX, Unreadable};
pub use state::State;
pub use txn::{Applied, Expect, Op, Prepared, Rejected, Txn};
pub use usage::{AGENT_COMPONENTS, NoRoom, VALUE_BYTES, parsed_bytes};
pub use wire::DecodeError;
