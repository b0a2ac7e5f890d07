//! Agreement on the order of log entries among the members of a control plane: Raft behind our own types.
//!
//! [`Consensus`] is a [`Machine`](dhow_types::Machine). Its inputs ([`In`]) are time, proposals, messages, and reports
//! of what the driver has persisted and applied. Its outputs ([`Out`]) are entries to persist, apply and send. A single
//! member takes the same path as five: it votes for itself, persists, and commits what it has persisted.
//!
//! Any member accepts proposals and reads and forwards them to the leader. A proposer gets its response when its own
//! member commits the entry, which carries the proposer's tag.
//!
//! The driver must process outputs in order, also across calls; report only durable entries as persisted; report
//! applied entries; and supply everything that was persisted when it starts.
//!
//! # Invariants
//!
//! * An entry is committed only after a quorum reported it as persisted, and released only after this member did.
//! * Every proposal ends in exactly one of [`Out::Commit`] with its id, [`Out::Lost`] and [`Out::Refused`]; it is
//!   committed at most once. Every read ends in exactly one of [`Out::ReadReady`] and [`Out::Lost`].
//! * Membership changes happen one at a time; a change of two or more voters uses joint consensus. A learner is
//!   promoted only when it has caught up.
//! * No clock or randomness of its own. The engine draws election timeouts from the thread's generator, so they are
//!   redrawn from the seed whenever it may have done so. The same seed replays the same run.
//! * This is the only crate that uses the Raft engine.
//!
//! Deliberately absent: the meaning of entries, disks, sockets, and the transfer of snapshots.

mod consensus;
mod envelope;
mod io;
mod members;
mod proposals;
mod reads;
mod tail;

pub use consensus::Consensus;
pub use envelope::{empty_message, sender_of, witness_may_send};
pub use io::{
    Committed, Config, In, Install, LagMax, Message, Out, Persist, Progress, ProposalId, ReadId, Refusal, Restored,
    Role, StartError,
};
pub use members::{ChangeError, MemberChange, Members};
pub use tail::{Entry, EntryKind, HardState, Position};
