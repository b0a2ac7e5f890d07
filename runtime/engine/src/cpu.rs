//! Shares CPUs among containers: measures CPU time, enforces limits, and schedules CPU-bound guests.

pub(crate) mod balance;
pub(crate) mod computation;
pub(crate) mod fair_queue;
pub(crate) mod lane;
pub(crate) mod limit;
pub(crate) mod meter;
pub(crate) mod pods;
pub(crate) mod priority;
pub(crate) mod ticker;
