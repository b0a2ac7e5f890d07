//! The file tree of a container: its volumes, its own directories, and a writable layer over its image.
//!
//! [`Tree::resolve`] turns a guest's path into a [`Place`], as Linux does in a mount namespace. The other methods of
//! [`Tree`] read or change a place. All of them block. `docs/internals/files.md` explains the design.
//!
//! Invariants:
//! * The kernel never follows a link or `..` for a guest. It only opens plain names below a directory that the node
//!   chose, so no race leads out of the tree.
//! * The files of an image are never changed. Other containers share them.
//! * Every change to a claim passes its `dhow_volume::Volume`.
//! * Only a mounted volume holds a descriptor between calls, and a call needs only a few, however deep its path is.
//! * This crate knows nothing of WASI, quotas, timeouts or devices.

mod changes;
mod layer;
mod listing;
mod lookup;
mod open;
mod path;
mod place;
mod resolve;
#[cfg(test)]
mod tests;
mod tree;

pub use layer::Layer;
pub use listing::Entry;
pub use open::{Open, Opened};
pub use path::normalize;
pub use place::{Place, Status};
pub use resolve::{Base, Last, PATH_BYTES_MAX};
pub use tree::{HostPath, Provider, Root, Setup, Tree};
