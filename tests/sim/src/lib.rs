//! Deterministic simulation of a whole control plane in one thread: members with their disks and clocks, the network,
//! and either clients, watchers and an operator that adds and removes members ([`Scenario::Store`]), or agents
//! ([`Scenario::Agents`]).
//!
//! A [`World`] draws its faults and events from a seeded generator. A run starts with a fault phase: messages are lost,
//! delayed, duplicated and reordered; links are cut, sometimes in one direction; processes pause, or crash and lose
//! unsynced data; disks are slow, fail or are lost permanently; clocks drift; members join and leave, and may be
//! witnesses. Then the faults stop and the cluster must converge. The same seed always gives the same trace.
//!
//! Checked after every step: there is one leader per term; entries, membership and the state hash are equal at equal
//! indexes, on every member and across restarts; no write is applied twice or after it was rejected; revisions and
//! reads are never older than an earlier response; a watcher gets every change once and in order. Checked at the end:
//! all acknowledged writes exist, no request is pending, all states and watchers agree, and the history of each key is
//! linearizable.
//!
//! Agents watch their Pods through a member, fail over, run and probe containers, write statuses, renew certificates,
//! shut down and crash. Wall clocks step by two minutes to 400 days in both directions, and a member is cut off while
//! agents still reach it. Checked during the run: with one faulty member, an agent learns of a Pod within six seconds;
//! a member whose clock a majority contradicts signs nothing; an agent installs no certificate that is invalid by its
//! own clock; probes are neither early nor late; a completed container never runs again. Checked at the end: every
//! certificate is valid, and every Pod runs or has completed, as its stored status says.
//!
//! [`Scenario::Volumes`] runs the members of one replicated volume, against a model of the control plane. Nodes crash,
//! pause, lose power or their disks, and are cut off; an operator restores backups, rolls disks back and promotes
//! copies. Checked after every step: no node gives up confirmed data for data that lacks it; each copy is a prefix of
//! its primary's history; and, unless the operator has forked the history, confirmed data is on every node that could
//! lead and two epochs never both confirm. Checked at the end: the volume recovers, and needs an administrator only
//! after a lost disk or a fork. It then survives one lasting fault of a disk or a network, a rollback, or a node that
//! is drained, deleted or removed.
//!
//! [`Scenario::Updates`] runs the starters and updaters of three to five devices, the waves of an AgentUpdate, and
//! those of an application with its configuration. Releases exit, hang, cannot connect, break Pods, or have a wrong
//! signature, architecture or format. Others pass their trial, and later crash, lose contact, or fail after a reboot.
//! Power, links and disk space fail between any two actions, and leaders between any two writes; an operator changes
//! the version, pauses, resumes, undoes and restores a backup. Checked during the run: a bad version is never committed,
//! is taken back in time, and never leaves the first wave, nor does a bad configuration; no node starts a version with
//! which another is silent; no newer format is written without permission. Checked at rest: no device needs a visit,
//! because each runs a working version; its Node shows why that is not the wanted one; a good version then reaches all.
//!
//! [`Scenario::Chain`] runs one release of agents or of a DaemonSet over a few shops, without an administrator. Shops
//! close at night or have windows. Devices stay broken, have a full disk, are dead, or are shut down for good. A bad
//! release crashes, is never ready, fails its work or loses contact, on all devices or some. Checked: every good release
//! finishes and never halts; no device starts after one got worse; a defect of all devices stays in the first wave.
//! Each seed then runs a DaemonSet whose administrator edits settings, holds Sites, replaces devices and restores the
//! store during rollouts. Checked: the invariants of `docs/internals/waves.md`.
//!
//! [`Bug`]s can be planted in the driver to prove that the checks detect them.
//!
//! The tests run 200 seeds of the store, 24 with agents and 300 each with a volume, with updates and with a chain. To run
//! more, or to print the steps of one seed:
//!
//! ```text
//! cargo run --release -p dhow-sim-tests -- --seeds 100000
//! cargo run --release -p dhow-sim-tests -- --replay 17
//! cargo run --release -p dhow-sim-tests -- --scenario agents --seeds 10000
//! cargo run --release -p dhow-sim-tests -- --scenario volumes --seeds 100000
//! cargo run --release -p dhow-sim-tests -- --scenario updates --seeds 100000
//! cargo run --release -p dhow-sim-tests -- --scenario chain --seeds 100000
//! ```
//!
//! Production code: consensus, the state, the Pod state machine (`Agent`, `SavedExit`), the renewal schedule
//! (`RenewalPlan`), and the rules for clocks (`Steps`, `judge`).
//!
//! Modeled, with copies of the production constants: the store's driver, a member's health and clock monitors, its
//! handling of watches, status writes and renewals, and an agent's failover, watch, heartbeat and Pod loop. The
//! simulation tests the design of these parts; their code is tested in their own crates and in `tests/trial`.
//! A certificate is only a validity interval, and a heartbeat is only a barrier.
//!
//! Absent from runs with agents: TLS, the members' own certificates, CA rotation, faults of the links between agents
//! and members, rebalancing, Pod deletion, starting from the last known state, controllers, and membership changes.

mod bug;
mod chain;
mod clients;
mod disk;
mod faults;
mod fleet;
mod linear;
mod network;
mod node;
mod operator;
mod oracle;
mod trace;
mod updates;
mod volumes;
mod watchers;
mod world;

pub use bug::Bug;
pub use chain::run_unattended;
pub use updates::late_failure::{LateFailure, late_failure};
pub use world::{Report, Scenario, Violation, World};
