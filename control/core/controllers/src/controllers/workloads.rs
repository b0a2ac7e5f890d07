//! Controllers that create, replace and delete Pods.

mod absent;
pub(super) mod adoption;
mod code_replacement;
mod code_wait;
pub(super) mod cronjob;
pub(super) mod daemonset;
pub(super) mod deployment;
pub(super) mod disruption;
mod history;
pub(super) mod job;
pub(super) mod next_object;
pub(super) mod pod_gc;
pub(super) mod pods;
pub(super) mod replicaset;
pub(super) mod spin_app;
pub(super) mod statefulset;
pub(super) mod ttl_after_finished;
