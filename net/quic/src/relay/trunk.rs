//! Passes relayed packets to the control node that has their receiver's link.
//!
//! On the stream, each packet is its length in two big-endian bytes, the sender's six bytes, and the datagram as the
//! sender encoded it. A packet passes at most one trunk.

use super::packet::{NodeAddr, Piece};
use super::{Outbox, Relay};
use crate::connection::BiStream;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};

/// Waiting packets are joined into writes of about this size.
const WRITE_BYTES: usize = 16 << 10;

/// The queue of packets for another control node, which their senders share fairly. Cheap to clone.
#[derive(Clone, Default)]
pub struct Trunk(pub(super) Arc<Outbox>);

impl Trunk {
    /// Writes the queued packets until the stream fails.
    pub async fn send(&self, mut stream: BiStream) -> io::Result<()> {
        loop {
            let frames = self.take_frames();
            if frames.is_empty() {
                self.0.filled.notified().await;
            }
            stream.write_all(&frames).await?;
        }
    }

    fn take_frames(&self) -> Vec<u8> {
        let mut queue = self.0.queue.lock();
        let mut frames = Vec::new();
        while frames.len() < WRITE_BYTES
            && let Some(Piece { node, bytes, .. }) = queue.pop()
        {
            frames.extend_from_slice(&(bytes.len() as u16).to_be_bytes());
            frames.extend_from_slice(&node.to_bytes());
            frames.extend_from_slice(&bytes);
        }
        frames
    }
}

impl Relay {
    /// Sends the packets for a node through a trunk, or with `None` over its own link.
    pub fn route(&self, node: &str, trunk: Option<Trunk>) {
        let node = NodeAddr::of(node);
        let mut trunks = self.0.trunks.lock();
        match trunk {
            Some(trunk) => trunks.insert(node, trunk),
            None => trunks.remove(&node),
        };
    }

    /// Delivers the packets of another control node's [`Trunk`] until the stream fails.
    pub async fn receive(&self, stream: BiStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut datagram = vec![0; usize::from(stream.read_u16().await?)];
            let mut from = [0; 6];
            stream.read_exact(&mut from).await?;
            stream.read_exact(&mut datagram).await?;
            let piece = Piece::decode(&datagram.into()).ok_or(io::ErrorKind::InvalidData)?;
            self.deliver(NodeAddr::from_bytes(from), piece);
            tokio::task::coop::consume_budget().await;
        }
    }
}
