//! The node's reports about itself: its counters, its faults, and the state of its link and its Pods.

pub(crate) mod counters;
pub(crate) mod faults;
pub(crate) mod pod_census;
pub(crate) mod state;
