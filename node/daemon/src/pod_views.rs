//! Values derived from a Pod: its compact form, its identity on the network, and what it sees of its node.

pub(crate) mod compact_pod;
pub(crate) mod location;
pub(crate) mod workload;
