//! The controllers and the scheduler, as one pure state machine.
//!
//! Its inputs are object changes ([`In::Changed`]) and write results ([`In::Written`]); its outputs are writes
//! ([`Out::Write`]). It requests Pod metrics with [`Out::Measure`] and receives them as [`In::Measured`]. `cache` holds
//! the observed state, `queue` orders the keys to reconcile, `plan` defines a controller's input and output,
//! `controllers` has one file per controller, `scheduler` one per rule, `drivers` one per storage driver, and `machine`
//! connects them.
//!
//! Invariants:
//! * Level-triggered: a controller receives a key, never the event that changed it.
//! * A key is not reconciled until the cache reflects its own last writes.
//! * Namespaces take turns (`fair`): the backlog of one does not delay the keys or events of another.
//! * Names of created objects are derived from observed state, so a repeated decision creates no second object.
//! * The Pods of a silent node are replaced only once it has the `NoExecute` taint. A zone's eviction rate or the
//!   node's Site decides when (`controllers/nodes/`).
//! * The copies of a volume stay in its Site, or outside all Sites if the volume is in none, and on nodes with the
//!   labels of its class (`drivers/replicated/placement.rs`).
//! * If a controller panics, its key is retried and an event is recorded. If the scheduler panics, it restarts and
//!   skips that Pod. Only a panic while the cache takes in a change restarts all controllers, because deciding without
//!   that object could delete others.
//! * No clock, randomness, I/O or hash order: the same inputs produce the same writes.
//!
//! Deliberately absent: retries of single writes (the key is reconciled again), watches (the shell supplies changes),
//! and defaulting and validation (every write takes the API's usual path).

mod cache;
mod conditions;
mod config;
mod controllers;
mod drivers;
mod events;
mod fair;
mod io;
mod machine;
mod metrics;
mod observed;
mod plan;
mod queue;
mod scheduler;
mod views;
mod waves;
mod weight;

pub use config::Config;
pub use controllers::{
    CertificateOrder, ChallengeAnswer, IssuedCertificate, NextObject, Progress, RenewalWindow, VolumeData,
    advance_renewal, chain_before_renewal, challenge_address, is_pool, next_object, pools_overlap, spin_app_definition,
};
pub use drivers::local::restored_record;
pub use io::{Disruption, In, Out, Propagation, Series, Write, WriteFault, WriteId};
pub use machine::Controllers;
pub use metrics::{Answer, Measurement, Question};
pub use observed::{NodeAmounts, NodeCapacity, Observed, ObservedPod};
pub use scheduler::{EXPLAINED_BY, Explanation, NodeVerdict, explain};
pub use views::SNAPSHOT_GROUP;
