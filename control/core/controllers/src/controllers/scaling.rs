//! Autoscalers for replica counts, resource requests and node groups.

pub(super) mod autoscaler;
pub(super) mod node_groups;
pub(super) mod vertical;
