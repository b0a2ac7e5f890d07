//! The inputs and outputs of a [`Member`](crate::Member), and the state that it keeps on disk.

use std::collections::BTreeSet;

use dhow_types::NodeName;
use serde::{Deserialize, Serialize};

use crate::{Record, Request};

/// The number of a change. Numbers are comparable only between one [`Out::Lead`] and its [`Out::Resign`].
pub type Seq = u64;

/// One connection of a primary to a copy. The member numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub u64);

/// One connection that another node has opened. The driver numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// The state of a node's data, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Content {
    /// There is none. The node never leads.
    Missing,
    /// A checksum does not match, or the disk was rolled back. The node leads only if an administrator forces it to.
    Damaged,
    /// The data is what a power cut or a failed `fsync` left of a primary's directory, which has no log. The node leads
    /// with it only if no other is in sync.
    Suspect,
    /// The data includes all that the node has acknowledged or confirmed.
    Whole,
}

/// The state that survives a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The newest record that the node has seen.
    pub record: Record,
    /// The nodes that a request for this version of the record may still put in sync.
    pub asked: BTreeSet<NodeName>,
    pub content: Content,
}

/// An event for a [`Member`](crate::Member). Messages may be late, lost or repeated, except within one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum In {
    /// A watch has shown the record. It may be stale.
    Record(Record),
    /// The control plane has answered an [`Out::Request`] of this process, and has applied it if `accepted`.
    Answer { record: Record, accepted: bool },
    /// The node's data is no better than this.
    Degraded(Content),
    /// The volume's directory exists durably: after [`Out::Create`], or because a restore has put it there.
    Created,

    /// A guest waits for the changes up to this one.
    Sync(Seq),
    /// A Pod uses the volume.
    Busy,
    /// No Pod uses the volume, and this is its last change. Also due after each [`Out::Lead`].
    Idle(Seq),
    /// A copy has sent [`Out::Ack`].
    Acked { link: LinkId, seq: Seq },
    /// A copy is being compared with a damaged directory, while guests cannot write. It stays in sync meanwhile.
    Comparing(NodeName),
    /// A link has failed or was refused.
    LinkClosed(LinkId),
    /// A copy has sent [`Out::Object`], which ends its link.
    Objected(LinkId),
    /// A control node has answered an [`Out::Probe`].
    Reachable,

    /// A node has opened a connection as the primary of an epoch. Its name comes from its certificate.
    Hello { stream: StreamId, from: NodeName, epoch: u64 },
    /// The lineage of an accepted stream does not cover the node's data. Nothing of the stream has reached the disk.
    Uncovered { stream: StreamId, can_fail_over: bool },
    /// The result of an [`Out::Compare`].
    Compared { version: u64, is_covered: bool },
    /// The copy has caught up on this stream, and durably equals the primary's volume after this change.
    Durable { stream: StreamId, seq: Seq },
    /// An accepted stream has ended.
    StreamClosed(StreamId),
    /// The primary of an epoch asks for this node's data.
    Asked { stream: StreamId, from: NodeName, epoch: u64 },
    /// A copy has agreed to an [`Out::Borrow`], and offers its data on this stream.
    Lent { stream: StreamId, from: NodeName, epoch: u64 },
}

/// An action for the driver, which completes each before it starts the next. Only sending may finish later.
///
/// If [`Store`](Out::Store), [`Create`](Out::Create) or [`Lead`](Out::Lead) fails, the driver discards the remaining
/// actions, closes everything and starts a new member, as after a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Writes the state durably.
    Store(Box<Stored>),
    /// Sends a request to the control plane. The member repeats it if necessary.
    Request(Request),
    /// Creates the empty volume. The driver answers with [`In::Created`].
    Create,
    /// Deletes the node's data, but not its stored state.
    Remove,
    /// Moves the node's data to a place from which only an administrator deletes it.
    SetAside,
    /// Asks a node for its lineage, and answers with [`In::Compared`] if that node serves the volume.
    Compare { version: u64, with: NodeName },
    /// Tests this node's own network, with a round trip to a control node by the protocol of the links.
    Probe,

    /// Begins a run of the [`Lineage`](crate::Lineage), and turns the verified data into a directory for Pods, fenced at first.
    Lead { is_proven: bool },
    /// Lets guests read and write.
    Unfence,
    /// Fails the reads, writes and syncs of guests until [`Out::Unfence`].
    Fence,
    /// Fences the directory for good.
    Resign,
    /// Opens a link, catches the copy up, asks it to acknowledge that, and then sends every change in order.
    Connect { link: LinkId, to: NodeName, epoch: u64 },
    /// Asks the copy to make durable and acknowledge all changes made so far.
    Flush(LinkId),
    /// Closes a link.
    Disconnect(LinkId),
    /// Completes the syncs up to this change.
    Confirm { epoch: u64, seq: Seq },

    /// Turns the data into a copy, and lets the stream write to it unless it is [`In::Uncovered`]. The old data stays
    /// until the copy has caught up.
    Accept(StreamId),
    /// Lets the stream build a new copy beside the data, which is set aside only when that copy has caught up.
    AcceptBeside(StreamId),
    /// Tells the primary that it lacks data that this copy has.
    Object(StreamId),
    /// Refuses or ends a stream. Nothing more of it reaches the disk.
    Close(StreamId),
    /// Acknowledges the changes up to this one.
    Ack { stream: StreamId, seq: Seq },
    /// Asks a copy for its data. The driver answers with [`In::Lent`] if it agrees.
    Borrow { from: NodeName, epoch: u64 },
    /// Verifies the node's data, and catches the primary up with it.
    Lend(StreamId),
}
