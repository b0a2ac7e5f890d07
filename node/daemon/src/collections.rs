//! Small data structures that save memory or repeated work on a node with many Pods.

pub(crate) mod interner;
pub(crate) mod singleflight;
pub(crate) mod small_map;
