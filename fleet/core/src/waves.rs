//! Rollouts in waves of Sites, for agents and for DaemonSets.
//!
//! [`plan`] takes the state of each node and the stored [`Record`], and returns the next record and an [`Order`] for
//! each node. [`agents`] applies it to an AgentUpdate, [`pods`] judges the Pods of a DaemonSet, [`changes`] runs it for a
//! DaemonSet's release and for each change of its devices' settings, and [`operate`] makes an administrator's changes.
//!
//! Invariants: the record is the only memory, and a node is told to update only after the record that lets it start
//! has been stored. Nodes start only when all that run the revision were healthy for a whole pause, and none got worse.
//! A revision leaves the first wave only on evidence that it works, never for lack of bad news.

pub mod agents;
pub mod changes;
pub mod config;
mod machine;
mod operations;
pub mod pods;
mod record;
mod settings;
mod status;
#[cfg(test)]
mod tests;
mod window;

pub use agents::{KIND, OWNER, PATH, RESOURCE};
pub use machine::{Activity, Decision, Limit, Member, Order, Progress, Rollout, most_common, plan};
pub use operations::{Operation, OperationError, is_approval_spent, operate, operate_on, restored, subject};
pub use record::Record;
pub use settings::{APPROVED, Controls, ENABLED, FINALIZED, PAUSED, RESTORED, RESUMED, Requests, Settings, UNDONE};
pub use status::{CONDITION, Phase, RECORD_CONDITION, Status};
pub use window::Window;
