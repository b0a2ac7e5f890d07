//! Streams that carry replicated volumes between nodes.

use std::sync::Arc;
use std::time::Duration;

use dhow_switch::NetError;
use dhow_tasks::BoxFuture;
use dhow_types::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::{Fabric, Inner, lost};
use crate::connection::{BiStream, Connection};
use crate::header::StreamHeader;

/// The first byte of an accepted stream. It is 0 from a release that does not compare the lineages of copies.
const VERSION: u8 = 1;
/// A test of the network looks for an answer this many times, at this interval.
const LOOKS: (usize, Duration) = (100, Duration::from_millis(20));

/// Keeps a connection among the links to control nodes.
pub(super) struct ControlLink(Arc<Inner>, Connection);

impl ControlLink {
    pub(super) fn new(inner: Arc<Inner>, connection: Connection) -> Self {
        inner.control_links.lock().push(connection.clone());
        Self(inner, connection)
    }
}

impl Drop for ControlLink {
    fn drop(&mut self) {
        self.0.control_links.lock().retain(|link| !link.is(&self.1));
    }
}

/// A stream on which another node offers the data of a volume.
pub struct VolumeStream {
    /// The node that its certificate names.
    pub peer: NodeName,
    /// The volume's handle.
    pub volume: String,
    /// The epoch in which the peer claims to be the primary.
    pub epoch: u64,
    /// The stream, behind its header. Dropping it refuses it.
    pub stream: BiStream,
}

impl Fabric {
    /// Gives the volume streams that peers open to `streams`. They are refused before the first call, and while it is
    /// full.
    pub fn accept_volumes(&self, streams: mpsc::Sender<VolumeStream>) {
        self.0.volumes.get_or_init(|| streams);
    }

    /// Tests whether packets reach a control node and return. One on this machine counts only if there is no other.
    pub async fn reaches_control_node(&self) -> bool {
        let mut links = self.0.control_links.lock().clone();
        let has_remote = links.iter().any(|link| !link.is_local());
        links.retain(|link| !(has_remote && link.is_local()));
        let marks = || links.iter().map(Connection::delivery_mark).collect::<Vec<_>>();
        let before = marks();
        links.iter().for_each(Connection::ping);
        for _ in 0..LOOKS.0 {
            tokio::time::sleep(LOOKS.1).await;
            if marks() != before {
                return true;
            }
        }
        false
    }

    /// Opens a stream to the copy of a volume on another node. Also tells whether that node compares lineages.
    pub fn open_volume<'a>(
        &'a self,
        node: &'a NodeName,
        handle: &'a str,
        epoch: u64,
    ) -> BoxFuture<'a, Result<(BiStream, bool), NetError>> {
        Box::pin(async move {
            let header = &StreamHeader::Volume { epoch, handle: handle.to_owned() };
            let open = |connection: Connection| async move {
                let mut stream = connection.open(header).await?;
                match stream.read_u8().await {
                    Ok(version) => Ok(Some((stream, version >= VERSION))),
                    // A refusal resets the stream. That is no reason to give up the connection.
                    Err(_) if !connection.is_closed() => Ok(None),
                    Err(error) => Err(lost(error)),
                }
            };
            self.0.ask(node, open).await?.ok_or(NetError::Refused)
        })
    }
}

pub(super) async fn deliver(inner: &Inner, mut offer: VolumeStream) {
    if let Some(Ok(room)) = inner.volumes.get().map(mpsc::Sender::try_reserve)
        && offer.stream.write_u8(VERSION).await.is_ok()
    {
        room.send(offer);
    }
}
