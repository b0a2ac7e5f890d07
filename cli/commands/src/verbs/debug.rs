//! Commands that examine Pods and connect to them.

pub(crate) mod connect;
pub(crate) mod coredump;
pub(crate) mod cp;
pub(crate) mod exec;
pub(crate) mod logs;
pub(crate) mod port_forward;
pub(crate) mod scheduling;
pub(crate) mod top;
